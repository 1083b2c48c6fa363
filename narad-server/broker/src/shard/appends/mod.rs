//! Appends that keep their order, and the sequences of their producers.
//!
//! | file | job |
//! | --- | --- |
//! | `line.rs` | the batches that wait for a partition, and the one task that commits them |
//! | `producers.rs` | decides if a batch is new, a repeat or out of order. It does no I/O |
//! | `mark.rs` | the header in a batch's last record, which makes the log the only source of truth |
//! | `sequences.rs` | keeps the producers of a partition equal to what its log says |
//! | `summary.rs` | the file that saves a start from reading the whole log |
//! | `upkeep.rs` | writes that file after a roll, and before records are deleted |

mod line;
mod mark;
mod producers;
mod sequences;
mod summary;
mod upkeep;

pub(crate) use self::line::{Offered, Placed};
pub use self::{line::Appended, mark::Sequence};
pub(super) use self::{
    line::Line,
    sequences::Sequences,
    upkeep::{before_deleting, sum_up_periodically},
};
