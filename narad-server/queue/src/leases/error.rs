//! Why an operation on a queue failed.

/// Why a queue operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum QueueError {
    /// The lease expired, was settled, or never existed.
    #[error("the lease is gone: it expired, was settled, or belongs to another topic or group")]
    Gone,
    /// A record or a position could not be read. Its leases were released, so the caller can try again.
    #[error(transparent)]
    Storage(#[from] narad_core::Error),
    /// The dead-letter topic did not take the message. It is tried again every second.
    #[error("the dead-letter topic does not take the message now; it is moved as soon as that is possible")]
    NotMoved,
    /// The server is shutting down.
    #[error("the queue is closed")]
    Closed,
}
