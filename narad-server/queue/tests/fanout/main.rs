//! Tests of the fan-out: copies of a parent topic's messages in its children.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod copies;
mod crash;
mod delay;
mod load;
#[path = "../common/newest_segment.rs"]
mod newest_segment;
mod random;
mod retention;
mod support;
