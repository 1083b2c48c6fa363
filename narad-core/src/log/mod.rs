//! The log of one partition: recovery, appends, commits, reads, retention and notifications.
//!
//! Knows nothing of topics, incarnations or consumers.
//!
//! ```
//! use std::sync::Arc;
//! use narad_core::{format::Batch, log::{Log, LogOptions}, runtime::Runtime};
//!
//! # fn main() -> narad_core::Result<()> {
//! # let dir = tempfile::tempdir().unwrap();
//! let runtime = Runtime::default();
//! let log = Log::open(&runtime, dir.path(), LogOptions::new("orders", Arc::new(narad_codecs::Zstd::default())))?;
//! let offsets = log.commit(Batch::of(b"key", b"value"))?; // durable when it returns
//! assert_eq!(log.read(offsets.start)?.payload, "value");
//! log.close()
//! # }
//! ```

mod active;
mod appended;
mod buffer;
mod by_time;
mod codecs;
mod commit;
mod commit_observer;
mod drain;
pub(crate) mod files;
mod group_commit;
mod group_delay;
mod handle;
mod hot;
pub mod inspect;
mod lifecycle;
mod listing;
#[cfg(all(test, feature = "shuttle"))]
mod models;
mod notify;
mod observe;
mod options;
mod peek;
mod preallocate;
mod read;
mod recover;
mod release;
mod results;
mod retain;
mod roll;
mod stored_codecs;
mod stored_frames;
mod tail;
mod view;
mod watermark;
mod writer;

use self::handle::Inner;
pub(crate) use self::retain::{not_held, with_wanted};
pub use self::{
    by_time::OffsetAt,
    commit_observer::CommitObserver,
    handle::Log,
    notify::Subscription,
    options::{LogOptions, SEGMENT_BYTES},
    peek::{ClosedStats, peek, peek_segments},
    results::{Appended, LogStats, ReadBatch},
    retain::Swept,
};
pub(crate) use self::{
    files::{CONSUMER_AHEAD, CONSUMER_OFFSET, HWM, segment_base, segment_path},
    stored_codecs::KnownCodecs,
    stored_frames::visit_frames,
};
