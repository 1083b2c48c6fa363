//! What a connection needs of its stream besides reads and writes.

use tokio::net::TcpStream;

use crate::TlsStream;

/// A stream that knows whether the other end has refused data.
pub(crate) trait Socket {
    /// True if the stream sends something when it is shut down. A client that has gone refuses that too.
    const SENDS_AT_SHUTDOWN: bool = false;

    /// Returns true if the other end has refused what was sent to it.
    fn is_broken(&self) -> bool;
}

impl Socket for TcpStream {
    fn is_broken(&self) -> bool {
        !matches!(self.take_error(), Ok(None))
    }
}

impl Socket for TlsStream {
    const SENDS_AT_SHUTDOWN: bool = true;

    fn is_broken(&self) -> bool {
        self.get_ref().0.is_broken()
    }
}
