//! Tests of the produce log, its lanes, and direct and bulk commits.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod age;
mod append;
mod bulk;
mod bundles;
mod checkpoint;
mod commit_notes;
mod compacted;
mod crash;
mod deferral;
mod direct;
mod encryption;
mod failures;
mod gathering;
mod lanes;
mod leisure;
mod parked;
mod partitions;
mod produce;
mod reroute;
mod small_volume;
mod support;
mod threads;
mod torn_checkpoint;
