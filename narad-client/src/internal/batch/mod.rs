//! Batches in the binary form of `/v1`.

mod accepted;
mod read;
mod request;
mod write;

pub use accepted::{Accepted, Place};
pub(super) use read::Unread;
pub use read::contents;
pub use write::{Content, Deliver, HEAD_BYTES, fill_head};

/// The media type of the binary form.
pub(super) const BINARY: &str = "application/vnd.narad.batch";
/// How a produce begins.
const BATCH_MAGIC: &[u8] = b"NRB1";
/// How the answer to a consume begins.
pub(super) const LIST_MAGIC: &[u8] = b"NRM1";
/// The length that stands for a null payload or a null header value.
const NULL: u32 = u32::MAX;

/// The bits that say which fields a message has.
mod flags {
    pub(super) const KEY: u8 = 1;
    pub(super) const HEADERS: u8 = 2;
    pub(super) const PARTITION: u8 = 4;
    pub(super) const DELIVER_AFTER: u8 = 8;
    pub(super) const DELIVER_AT: u8 = 16;
}
