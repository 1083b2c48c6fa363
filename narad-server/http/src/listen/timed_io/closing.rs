//! The end of a connection: finds out whether a client that has closed its side is still there, and lets a refused
//! client finish its body.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::atomic::Ordering,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use super::{AHEAD, Socket, TimedIo};

/// How long to wait for the reset with which the system of a client that has gone answers a write.
const ECHO: Duration = Duration::from_millis(50);
/// How long a closing connection throws away the rest of a refused body. Many clients read the refusal only after they
/// have sent everything, and would get a reset instead.
const DRAIN: Duration = Duration::from_secs(2);

/// A client that has closed its side has gone, or waits for its response. The first write succeeds in both cases. So
/// a response that hands something over begins with a single byte. If the client has gone, the rest cannot be written.
#[derive(Debug)]
pub(super) enum Probe {
    Unsent,
    /// The rest of the response waits for this timer.
    Sent(Pin<Box<Sleep>>),
    Over,
}

impl<S: AsyncRead + AsyncWrite + Socket + Unpin> TimedIo<S> {
    /// Ready once the next write may begin. Returns true if it must be the [`Probe`].
    pub(super) fn poll_needs_probe(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if let Probe::Sent(echo) = &mut self.probe {
            std::task::ready!(echo.as_mut().poll(cx));
            self.probe = Probe::Over;
        }
        let is_due = matches!(self.probe, Probe::Unsent) && self.activity.link.is_in_doubt();
        Poll::Ready(is_due && (self.at_end || self.stream.has_ended()))
    }

    /// Writes the first byte of `buf`.
    pub(super) fn poll_probe(&mut self, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, buf.get(..1).unwrap_or(buf));
        if poll.is_ready() {
            self.probe = Probe::Sent(Box::pin(sleep(ECHO)));
        }
        self.timed_write(cx, poll)
    }

    /// Ready once the client has stopped sending a body that was not read, or after [`DRAIN`].
    pub(super) fn poll_drained(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_unread = self.activity.is_body_unread.load(Ordering::Relaxed);
        while is_unread && !self.at_end && self.poll_linger(cx).is_pending() {
            let mut bytes = [MaybeUninit::uninit(); AHEAD];
            let mut buf = ReadBuf::uninit(&mut bytes);
            self.at_end =
                std::task::ready!(self.poll_stream(cx, &mut buf)).is_err() || buf.filled().is_empty();
        }
        Poll::Ready(())
    }

    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let linger = self.linger.get_or_insert_with(|| Box::pin(sleep(DRAIN)));
        linger.as_mut().poll(cx)
    }
}
