//! Moves a partition to another shard. The topic's record has the move, and the owner of the target carries it out.
//!
//! 1. The target copies the partition's files (`copy.rs`) and idempotency keys while the source serves it.
//! 2. The leader notes that this attempt is switching.
//! 3. The source closes its shard as for a hand-over, and proves that it still owns it (`source.rs`).
//! 4. The target copies the rest, closes its shard, installs the files, and proves the same (`target.rs`).
//! 5. The leader changes the partition's place, if the attempt is still switching.
//! 6. Both shards open again, and the one without the partition removes its copy (`pause.rs`).
//!
//! One rule makes this safe: **a shard opens only after the leader has ended each switch from or to it**. That holds after
//! a pause, a hand-over and a takeover. So a place changes only while both shards are closed, and an open shard knows
//! which partitions it has, however old its metadata are. It sends a caller with an older place on to the new one.

mod copy;
mod orders;
mod pause;
mod source;
mod target;

pub(crate) use self::orders::{abort_move, moves, order_move, spread};
pub(super) use self::{
    pause::end_switches,
    source::{Freeze, ListFiles, ReadFile, ReadKeys},
    target::take_moves,
};
