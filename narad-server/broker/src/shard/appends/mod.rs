//! Appends that keep their order, and the sequences and transactions of their producers.
//!
//! | file | job |
//! | --- | --- |
//! | `line.rs` | the batches that wait for a partition, and the one task that commits them |
//! | `producers.rs` | decides if a batch is new, a repeat or out of order. It does no I/O |
//! | `open.rs` | the open transactions and their offsets. It does no I/O |
//! | `mark.rs` | the header in a batch's last record, which makes the log the only source of truth |
//! | `note.rs` | that header, or the marker that ends a transaction |
//! | `sequences.rs` | keeps the producers of a partition equal to what its log says, and holds its readers back |
//! | `loaded.rs` | reads the producers from the log |
//! | `summary.rs` | the files that save a start from reading the whole log |
//! | `upkeep.rs` | writes these files after a roll, before records are deleted, and at a stop |
//! | `transaction.rs`, `transactions.rs` | the types and the calls of transactions |
//! | `head.rs` | the producer and the last decision in the table of a transactional id |
//! | `decisions.rs`, `traces.rs` | what a coordinator's table, and what the partitions, know of an outcome |

mod decisions;
mod head;
mod line;
mod loaded;
mod mark;
mod note;
mod open;
mod producers;
mod sequences;
mod summary;
mod traces;
mod transaction;
mod transactions;
mod upkeep;

pub(crate) use self::{
    decisions::Knowledge,
    line::{Offered, Placed},
    traces::Traces,
    transaction::Ending,
};
pub use self::{
    decisions::Outcomes,
    head::{Cause, Head, ProducerEpoch},
    line::Appended,
    mark::Sequence,
    transaction::{OpenTransaction, Outcome, ProducerState, Transaction},
};
pub(super) use self::{
    decisions::retirement,
    line::Line,
    sequences::Sequences,
    transactions::screen,
    upkeep::{before_deleting, sum_up_periodically, sum_up_transactions},
};
