//! What a connection needs of its stream besides reads and writes.

use tokio::net::TcpStream;

use crate::TlsStream;

/// About one second of a link with 1 Mbit/s. Bytes that are on their way do not count, so a fast link stays full.
pub(super) const MOST_UNSENT: u32 = 128 << 10;

/// A stream over TCP.
pub(crate) trait Socket {
    /// Returns true if the system knows that the other end has closed its side. The runtime may hear of that later.
    fn has_ended(&self) -> bool {
        false
    }

    /// Acknowledges at once what has arrived. The system would wait 40 ms for a response to carry the acknowledgement,
    /// and a client with Nagle's algorithm, such as nginx, would hold back the rest of its request for that long.
    fn ask_for_rest(&self) {}

    /// Makes writes wait while more than [`MOST_UNSENT`] bytes have not left. The system would take megabytes at once,
    /// and a response would count as written long before a slow client has it.
    fn limit_unsent(&self) {}
}

impl Socket for TcpStream {
    #[cfg(target_os = "linux")]
    fn has_ended(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        poll(&mut [PollFd::new(self, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
    }

    #[cfg(target_os = "linux")]
    fn ask_for_rest(&self) {
        _ = self.set_quickack(true);
    }

    #[cfg(target_os = "linux")]
    fn limit_unsent(&self) {
        _ = socket2::SockRef::from(self).set_tcp_notsent_lowat(MOST_UNSENT);
    }
}

impl Socket for TlsStream {
    fn has_ended(&self) -> bool {
        self.get_ref().0.has_ended()
    }

    fn ask_for_rest(&self) {
        self.get_ref().0.ask_for_rest();
    }

    fn limit_unsent(&self) {
        self.get_ref().0.limit_unsent();
    }
}
