//! A connection that times out stalled clients: in the middle of a head, between two requests, or while they read a
//! response. The code that reads a request's body applies a separate timeout.

mod closing;
mod socket;

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

use self::closing::Probe;
pub(crate) use self::socket::Socket;
use crate::Link;

/// The maximum number of bytes to read ahead while a request runs. Reading ahead detects that a client has left, even
/// if it pipelined more requests first.
const AHEAD: usize = 16 << 10;
/// A response of at most this many bytes is copied into one piece.
const JOINED: usize = 1 << 10;

/// The timeouts of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    /// From the first byte of a head to its last.
    pub(super) head: Duration,
    /// From the start of the connection to its first byte.
    pub(super) first: Duration,
    /// From the end of a request to the first byte of the next. A write of the response may stall for as long.
    pub(super) idle: Duration,
}

/// The state of a connection. The service reports when a request begins and ends. Other changes follow from the I/O.
#[derive(Debug)]
pub(super) struct Activity {
    times: Times,
    phase: Mutex<Phase>,
    is_body_unread: AtomicBool,
    link: Link,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// A head is arriving. It must be complete by this time.
    Head(Instant),
    /// No request is running. A head must begin by this time.
    Idle(Instant),
    /// A request is running and its body is arriving. Both have their own time limits.
    Body,
    /// A request is running. Its body has arrived, or is not read any more.
    Request,
}

impl Activity {
    pub(super) fn request_began(&self) {
        *self.phase.lock() = Phase::Body;
        self.link.request_ended();
    }

    /// Reports that the request's body is not read any more. What the client sends from now on belongs to its next
    /// request.
    pub(super) fn body_ended(&self) {
        let mut phase = self.phase.lock();
        if let Phase::Body = *phase {
            *phase = Phase::Request;
        }
    }

    /// Reports whether the client may still be sending the last request's body.
    pub(super) fn set_body_unread(&self, is_unread: bool) {
        self.is_body_unread.store(is_unread, Ordering::Relaxed);
    }

    pub(super) fn request_ended(&self) {
        *self.phase.lock() = Phase::Idle(Instant::now() + self.times.idle);
    }

    fn bytes_arrived(&self) {
        let mut phase = self.phase.lock();
        if let Phase::Idle(_) = *phase {
            *phase = Phase::Head(Instant::now() + self.times.head);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match *self.phase.lock() {
            Phase::Head(by) | Phase::Idle(by) => Some(by),
            Phase::Body | Phase::Request => None,
        }
    }

    fn is_arriving(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Head(_) | Phase::Body)
    }

    fn has_body(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Body)
    }
}

/// A stream with the time limits of its [`Activity`].
#[derive(Debug)]
pub(super) struct TimedIo<S> {
    stream: S,
    activity: Arc<Activity>,
    read: Pin<Box<Sleep>>,
    /// Runs while a write waits for the client.
    write: Option<Pin<Box<Sleep>>>,
    /// True if hyper has waited for bytes since the last flush. In that case hyper itself notices when the client
    /// leaves.
    is_awaited: bool,
    /// The bytes that were read ahead.
    ahead: BytesMut,
    /// True if the client sends no more than what is in `ahead`.
    at_end: bool,
    /// Runs while the end of the connection waits for the client.
    linger: Option<Pin<Box<Sleep>>>,
    probe: Probe,
}

impl<S> TimedIo<S> {
    /// Returns the stream and its activity. The first head must begin within its time limit from now. `link` is
    /// told when the client leaves or does not take an answer.
    pub(super) fn new(stream: S, times: Times, link: Link) -> (Self, Arc<Activity>) {
        let by = Instant::now() + times.first;
        let phase = Mutex::new(Phase::Idle(by));
        let activity = Arc::new(Activity { times, phase, is_body_unread: AtomicBool::new(false), link });
        let io = Self {
            stream,
            activity: Arc::clone(&activity),
            read: Box::pin(sleep_until(by)),
            write: None,
            is_awaited: false,
            ahead: BytesMut::new(),
            at_end: false,
            linger: None,
            probe: Probe::Unsent,
        };
        (io, activity)
    }

    /// Ready once the client has exceeded the time for a head or between two requests.
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(by) = self.activity.deadline() else { return Poll::Pending };
        // Each request moves the deadline. The timer follows only when it would be late, or has run out.
        while self.read.deadline() > by || self.read.as_mut().poll(cx).is_ready() {
            if self.read.deadline() == by {
                return Poll::Ready(());
            }
            self.read.as_mut().reset(by);
        }
        Poll::Pending
    }

    /// Adds the time limit to a write that returned `poll`, and returns the result.
    fn timed_write<T>(&mut self, cx: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let poll = if poll.is_ready() {
            self.write = None;
            poll
        } else {
            self.poll_stalled(cx).map(Err)
        };
        self.noted(poll)
    }

    /// Ready once a write has waited too long for the client.
    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let limit = self.activity.times.idle;
        let stalled = self.write.get_or_insert_with(|| Box::pin(sleep_until(Instant::now() + limit)));
        stalled.as_mut().poll(cx).map(|()| io::ErrorKind::TimedOut.into())
    }

    /// Tells the link if the connection broke.
    fn noted<T>(&self, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(_)) = poll {
            self.activity.link.broke();
        }
        poll
    }
}

impl<S: AsyncRead + Unpin> TimedIo<S> {
    fn poll_stream(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = match Pin::new(&mut self.stream).poll_read(cx, buf) {
            // Many clients close a TLS connection without a `close_notify`. Without TLS, that is a normal end, too.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => read,
        };
        self.noted(read)
    }

    /// Reads ahead while nothing else is reading, to notice when the client leaves. Ready with an error if the connection
    /// breaks.
    fn look_ahead(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while !self.at_end && self.ahead.len() < AHEAD {
            let mut bytes = [MaybeUninit::uninit(); 1024];
            let mut buf = ReadBuf::uninit(&mut bytes);
            match std::task::ready!(self.poll_stream(cx, &mut buf)) {
                Ok(()) if buf.filled().is_empty() => self.at_end = true,
                Ok(()) => self.ahead.extend_from_slice(buf.filled()),
                Err(error) => return Poll::Ready(error),
            }
        }
        if self.at_end {
            self.activity.link.client_left();
        }
        Poll::Pending
    }
}

impl<S: AsyncRead + Socket + Unpin> AsyncRead for TimedIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.is_awaited = false;
        if !this.ahead.is_empty() {
            let ready = this.ahead.split_to(this.ahead.len().min(buf.remaining()));
            buf.put_slice(&ready);
            if this.ahead.is_empty() {
                // Frees its memory.
                this.ahead = BytesMut::new();
            }
            this.activity.bytes_arrived();
            return Poll::Ready(Ok(()));
        }
        if this.at_end {
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        if this.poll_stream(cx, buf)?.is_pending() {
            this.is_awaited = true;
            if this.activity.is_arriving() {
                this.stream.ask_for_rest();
            }
            return this.poll_overdue(cx).map(|()| Err(io::ErrorKind::TimedOut.into()));
        }
        if buf.filled().len() > before {
            this.activity.bytes_arrived();
        } else if buf.remaining() > 0 {
            this.at_end = true;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Socket + Unpin> AsyncWrite for TimedIo<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if std::task::ready!(self.poll_needs_probe(cx)) {
            return self.poll_probe(cx, bufs.iter().find(|buf| !buf.is_empty()).map_or(&[], |buf| &**buf));
        }
        let poll = match bufs {
            // The plain call takes a shorter way through the kernel.
            [only] => Pin::new(&mut self.stream).poll_write(cx, only),
            [head, body] if head.len() + body.len() <= JOINED => {
                Pin::new(&mut self.stream).poll_write(cx, &[&**head, body].concat())
            }
            _ => {
                if bufs.iter().any(|buf| buf.len() > socket::MOST_UNSENT as usize) {
                    self.stream.limit_unsent();
                }
                Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
            }
        };
        self.timed_write(cx, poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(cx);
        // hyper ends a request once it has the response, which can be long before this flush.
        if matches!(poll, Poll::Ready(Ok(()))) && self.activity.deadline().is_some() {
            self.activity.link.request_ended();
        }
        let flushed = std::task::ready!(self.timed_write(cx, poll));
        // hyper flushes at the end of each poll, but reads only while it needs bytes. It does not read after a response
        // that it wrote at once, nor during a request if it has already read the next one. So the idle timeout starts
        // here. This is also where a client that pipelined a second request and left is detected.
        let is_awaited = std::mem::take(&mut self.is_awaited);
        let over = match self.activity.deadline() {
            Some(_) => self.poll_overdue(cx).map(|()| io::ErrorKind::TimedOut.into()),
            // The reader of the body notices an early end itself.
            None if is_awaited || self.activity.has_body() => Poll::Pending,
            None => self.look_ahead(cx),
        };
        match over {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Ready(flushed),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        // TLS sends something at a shutdown.
        if Pin::new(&mut this.stream).poll_shutdown(cx)?.is_pending() {
            return this.poll_stalled(cx).map(Err);
        }
        this.poll_drained(cx).map(Ok)
    }
}

#[cfg(test)]
mod tests;
