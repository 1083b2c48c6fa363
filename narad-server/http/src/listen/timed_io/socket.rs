//! What a connection needs of its stream besides reads and writes.

use tokio::net::TcpStream;

use crate::TlsStream;

/// A stream over TCP.
pub(crate) trait Socket {
    /// True if the stream sends something when it is shut down. A client that has gone refuses that too.
    const SENDS_AT_SHUTDOWN: bool = false;

    /// Returns true if the other end has refused what was sent to it.
    fn is_broken(&self) -> bool;

    /// Acknowledges at once what has arrived. The system would wait 40 ms for a response to carry the acknowledgement,
    /// and a client with Nagle's algorithm, such as nginx, would hold back the rest of its request for that long.
    fn ask_for_rest(&self) {}
}

impl Socket for TcpStream {
    fn is_broken(&self) -> bool {
        !matches!(self.take_error(), Ok(None))
    }

    #[cfg(target_os = "linux")]
    fn ask_for_rest(&self) {
        _ = self.set_quickack(true);
    }
}

impl Socket for TlsStream {
    const SENDS_AT_SHUTDOWN: bool = true;

    fn is_broken(&self) -> bool {
        self.get_ref().0.is_broken()
    }

    fn ask_for_rest(&self) {
        self.get_ref().0.ask_for_rest();
    }
}
