//! Keeps a directory in an object store such as S3: see [`BucketDisk`]. [`BucketSnapshot`] gives read-only access. Both
//! are built on [`SharedLog`], an ordered log that one process at a time can write.
//!
//! An entry that was appended survives the loss of the machine. Another process can take the log over at any time. It
//! then gets every entry, and the old process cannot append any more, however long it was paused and whatever its clock
//! says. This needs no other service: only a store that can create an object if there is none of that name. See
//! [`check_conditions`].
//!
//! ```
//! use std::sync::Arc;
//!
//! use narad_bucket::{Options, SharedLog};
//! use object_store::{memory::InMemory, path::Path};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), narad_bucket::Error> {
//! let (bucket, prefix) = (Arc::new(InMemory::new()), Path::from("orders"));
//! let (log, _) = SharedLog::take_over(bucket.clone(), &prefix, Options::default()).await?;
//! log.append(b"first").await?;
//!
//! // The machine is lost. Another one goes on.
//! let (new, left) = SharedLog::take_over(bucket, &prefix, Options::default()).await?;
//! assert_eq!(&left.entries[0].payload[..], b"first");
//! assert!(log.append(b"too late").await.is_err());
//! new.append(b"second").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # How it works
//!
//! | object | content |
//! | --- | --- |
//! | `session/<n>` | the name of the `n`th owner |
//! | `log/<session>/<slot>` | an entry; or nothing, which ends the log of that session |
//! | `alive/<n>` | the heartbeat of the `n`th owner |
//! | `alive/needed` | a position before which no entry is needed, so that a listing can begin there |
//!
//! Sessions and entries are created only if their name is free. A new owner creates the next session. Then it puts
//! an empty object, the fence, into the next free slot of each older log. An old owner needs that slot for its next
//! entry, finds the fence there, and knows that it was replaced.
//!
//! If a write has no answer, the same bytes are sent to the same slot again. If the slot is taken then, its content
//! shows whether the first write arrived.
//!
//! Each write also asks whether the entry before it is still there, to notice a bucket that has gone back.

mod addresses;
mod check;
#[cfg(feature = "cloud")]
mod connections;
mod disk;
mod entry;
mod error;
mod folder;
mod heartbeat;
mod log;
mod loss;
mod names;
#[cfg(feature = "cloud")]
mod open;
mod progress;
mod refusal;
pub mod shards;
mod standby;
mod store;
mod take_over;
#[cfg(feature = "testkit")]
pub mod testkit;

pub use addresses::Addresses;
pub use check::{Unfit, check_conditions, check_new_bucket};
pub use disk::{
    BucketDisk, BucketSnapshot, Figures, Local, Opening, begin_hand_over, check_copy, finish_hand_over,
};
pub use entry::Entry;
pub use error::Error;
pub use folder::BackupFolder;
pub use log::{Options, SharedLog};
pub use names::Position;
#[cfg(feature = "cloud")]
pub use open::open;
pub use standby::{last_owner, wait_for_turn};
pub use take_over::Entries;
