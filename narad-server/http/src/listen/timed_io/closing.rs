//! The end of a connection: lets the client take its last response, and finds out whether it has.

use std::{
    mem::MaybeUninit,
    sync::atomic::Ordering,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, ReadBuf},
    time::{Instant, sleep_until},
};

use super::{AHEAD, Socket, TimedIo};

/// How long a closing connection waits for the client to close its side, which shows whether it received the last
/// response.
const LINGER: Duration = Duration::from_millis(500);
/// How long to wait for the connection to report that a response arrived after the client had gone. Applies if the
/// client has already closed its side.
const ECHO: Duration = Duration::from_millis(50);
/// How long a closing connection throws away the rest of a refused body. Many clients read the refusal only after they
/// have sent everything, and would get a reset instead.
const DRAIN: Duration = Duration::from_secs(2);

impl<S: AsyncRead + Socket + Unpin> TimedIo<S> {
    /// Ready once waiting longer would not show whether the client received its last response.
    pub(super) fn poll_taken(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.activity.link.is_in_doubt() {
            if self.stream.is_broken() {
                self.activity.link.broke();
                break;
            }
            if !self.at_end {
                let mut bytes = [0; 1024];
                let mut buf = ReadBuf::new(&mut bytes);
                match self.poll_stream(cx, &mut buf) {
                    Poll::Ready(Ok(())) if buf.filled().is_empty() => {
                        self.at_end = true;
                        self.linger = None;
                    }
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(_)) => break,
                    Poll::Pending => return self.poll_linger(cx, LINGER),
                }
                continue;
            }
            std::task::ready!(self.poll_linger(cx, ECHO));
            if self.stream.is_broken() {
                self.activity.link.broke();
            }
            break;
        }
        Poll::Ready(())
    }

    /// Ready once the client has stopped sending a body that was not read, or after [`DRAIN`].
    pub(super) fn poll_drained(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_unread = self.activity.is_body_unread.load(Ordering::Relaxed);
        while is_unread && !self.at_end && self.poll_linger(cx, DRAIN).is_pending() {
            let mut bytes = [MaybeUninit::uninit(); AHEAD];
            let mut buf = ReadBuf::uninit(&mut bytes);
            self.at_end =
                std::task::ready!(self.poll_stream(cx, &mut buf)).is_err() || buf.filled().is_empty();
        }
        Poll::Ready(())
    }

    fn poll_linger(&mut self, cx: &mut Context<'_>, time: Duration) -> Poll<()> {
        let linger = self.linger.get_or_insert_with(|| Box::pin(sleep_until(Instant::now() + time)));
        linger.as_mut().poll(cx)
    }
}
