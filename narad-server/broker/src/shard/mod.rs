//! A shard owns one data directory: its store, journals, queues, fan-out and idempotency keys.
//!
//! The rest of the broker calls the methods of [`Shard`], each in the file of its subject. None hands out a log, a queue
//! or the store, so `routing` can pass them on to another node. A call for all partitions of a topic means those that
//! lie in this shard.
//!
//! A shard checks no rights and no quotas. No caller tells it what has changed in the metadata: it follows them
//! (`topics/follow.rs`).
//!
//! A message is stored in `writes/`, leased in `leases.rs`, and read by offset in `reads.rs`.

mod anchor;
mod appends;
mod bucket;
mod compaction;
mod count;
mod create_times;
mod damage;
mod ends;
mod files;
mod journal_loss;
mod journals;
mod leases;
mod metadata;
mod offset_groups;
mod old_messages;
mod open;
mod others;
mod parcel;
mod pause;
mod plugins;
mod present_end;
mod reads;
mod repeats;
mod reports;
mod running_calls;
mod seek;
mod staged;
mod startup;
mod state;
mod table_draft;
mod table_file;
mod tables;
mod tails;
mod thread_lender;
mod topics;
mod trim;
mod writes;

pub use self::{
    appends::{
        Appended, Cause, Head, OpenTransaction, Outcome, Outcomes, ProducerEpoch, ProducerState, Sequence,
        Transaction,
    },
    count::MessageCount,
    create_times::{Created, CreatedAt},
    files::separate::{is_needed_for, separate_from_backup, separate_topic},
    offset_groups::{Attendance, Fence, GroupMember, Position},
    plugins::check_plugins,
    reads::{ReadRun, Replayed, Run},
    repeats::{key::IdempotencyKey, once::Once},
    reports::{
        health::Readiness,
        stats::{Gauges, PartitionReport, PartitionStatus},
    },
    seek::{Seek, SeekTo},
    tails::{Compressed, PartitionRun, RECORD_OVERHEAD_BYTES},
    topics::reused_offsets::losses,
    writes::Place,
};
pub(crate) use self::{
    appends::{Ending, Knowledge, Offered, Placed, Traces},
    count::Span,
    files::{
        staging::{BackedUp, Prepared},
        transfer::{Listed, ShardFiles},
    },
    leases::{LeaseChange, LeaseOutcomes},
    metadata::{Metadata, Seen},
    offset_groups::{Census, Cut, Positions, Reaches},
    open::{Common, Role},
    others::OtherShards,
    parcel::Parcel,
    repeats::{
        idempotency::{Attempt, FirstRun},
        once::PURGE,
        shares::{Bookmark, Share, Travelling},
    },
    reports::{
        partition_gauges::{GroupGauges, PartitionGauges},
        stats::{Usage, total_lag},
    },
    running_calls::RunningCalls,
    seek::no_such_offset,
    staged::Staged,
    state::Shard,
    tables::{Scope, Tables},
    tails::{Bounds, News, Passes, counted_bytes},
    thread_lender::ThreadLender,
    topics::{
        group_expiry::sweep_pause,
        hosted::{Hosted, check_partition},
    },
};
