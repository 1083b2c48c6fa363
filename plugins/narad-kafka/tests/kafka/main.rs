//! Tests of the Kafka front end, on a broker in this process. A test's name has the rule that it shows.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod fetch;
mod groups;
mod produce;
mod rig;
mod sequence_histories;
mod sequences;
