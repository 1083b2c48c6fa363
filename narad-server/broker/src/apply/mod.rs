//! Makes the topics, groups and SQS queues that a TOML file declares. It never deletes one, and keeps each setting that the
//! file does not name.
//!
//! `file.rs` reads the file. `steps.rs` compares one entry with the broker. `run.rs` rehearses the steps of all entries, and
//! only then makes them through the caller's session.

mod error;
mod file;
mod order;
mod report;
mod run;
mod steps;
mod values;

pub use self::{
    error::ApplyError,
    file::{CheckedFile, Declarations, check_may_apply},
    report::{Applied, AppliedChange},
    run::{apply, apply_at_start},
    values::parse_start,
};

#[cfg(test)]
mod fuzz;
