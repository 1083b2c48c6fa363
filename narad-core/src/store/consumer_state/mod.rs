//! Saves and restores the positions of a partition's consumers. `consumer.ahead` is written at every tick and
//! `consumer.offset` less often; both are exact after a close.
//!
//! Files are opened under the partition's guard, while the directory is known to belong to this incarnation. So positions
//! of a deleted topic never reach a new topic of the same name.

mod ahead;
mod committer;
mod cut;
mod details;
mod details_files;
mod journaled;
mod positions;
mod recover;
mod topic;
mod tracked;
mod turns;

pub(super) use self::{
    committer::Committer,
    topic::TopicPositions,
    tracked::{TICK, TrackedPosition},
};
pub use self::{
    details::ConsumerDetails,
    tracked::{ConsumerPosition, RecoveredPosition},
};
use self::{
    recover::{Fitted, Recovered, fit, recover, skip_to},
    tracked::{Effort, Files, Step},
};
