//! The broker's operations: topics, produce, consume, settle, replay, users. Front ends call them through a
//! [`Session`], which checks the caller's permissions.
//!
//! To let clients speak another protocol, write a [front end](front_end). To decide about logins and messages, write
//! [`hooks`].
//!
//! Knows no HTTP. Every change of metadata goes through `MetaStore`, every file through the store.
//!
//! Each module uses only those below it, which `tests/layers.rs` checks:
//!
//! | module | what it does |
//! | --- | --- |
//! | `front_end` | what all protocols share: addresses, listeners, stopping |
//! | `broker` | [`Broker`], the public face |
//! | `apply` | makes the topics, groups and queues that a file declares |
//! | `session` | checks the rights of a caller |
//! | `parts` | puts the parts below together |
//! | `observe`, `backup` | metrics, activity, readiness and the audit log; backups |
//! | `messages` | checks messages, gives them their partitions, and counts them |
//! | `topics`, `users` | check and change the metadata |
//! | `node` | opens and closes the shards of this process, and moves partitions |
//! | `routing` | finds the shard of each partition, in this process or on another node |
//! | `link` | sends the bytes of a call to another node |
//! | `shard` | one data directory: stores, leases and reads messages |
//! | `keys` | says which partition a key has |

mod apply;
pub mod backup;
mod broker;
pub mod cluster;
mod error;
pub mod front_end;
pub mod hooks;
#[doc(hidden)]
pub mod internal;
mod keys;
mod link;
mod memory;
mod messages;
mod nesting;
mod node;
mod observe;
mod parts;
mod retry_after;
mod routing;
mod session;
pub mod settings;
mod shard;
mod tasks;
#[cfg(test)]
mod tests;
mod topics;
mod users;

/// The caller of a request and its rights, from narad-security.
pub use narad_security as security;
pub use narad_security::quotas::{Exceeded, Identity, Scope};

// Re-exports the argument and return types of broker calls, so that a front end needs no other crate.
pub use narad_core::{
    format::{Headers, Offset, Record},
    identity::{Incarnation, PartitionId},
    log::{Compacted, OffsetAt},
    metrics::series,
    store::TopicDirectory,
    units::secret::Secret,
};
pub use narad_meta::{
    Action, GivenSettings, GivenUserLimits, Grant, GroupStart, MAX_DELAY_MS, SchemaVersion, Table,
    TableChange, TableRefusal, Token, Topic, TopicSettings, UpTo, User, UserLimits,
};
pub use narad_queue::leases::{Amend, Amended, Backlog, Consume, Delivery, Proof, Receipt, Runs, Settle};

pub use self::{
    broker::Broker,
    error::{BrokerError, ErrorKind},
    messages::{
        DeliverTime, Envelope, LONGEST_LEASE, MAX_BATCH_MESSAGES, MAX_BATCH_RECORD_BYTES, MAX_BATCH_RECORDS,
        MAX_HEADER_BYTES, MAX_HEADERS, MAX_KEY_BYTES, MAX_PAYLOAD_BYTES, MAX_RECORD_HEADERS, Message,
        NewRecord, ReadFrom, ReadLimits, RecordBatch, SHORTEST_LEASE, check_headers,
    },
    node::{Leave, ShardHost},
    observe::{Activity, ActivitySample, TopicActivity, metric_names},
    routing::calls::offset_groups::{GroupPartition, OffsetGroup},
    session::{
        Appender, Appending, Consumed, Consumer, Coordinator, FailedPartitions, OwnerWatch, Producer,
        Received, RosterWatch, Session,
    },
    shard::{
        Appended, Attendance, Created, CreatedAt, Gauges, GroupMember, IdempotencyKey, Once, PartitionReport,
        PartitionRun, PartitionStatus, Position, RECORD_OVERHEAD_BYTES, ReadRun, Readiness, Replayed, Run,
        Sequence, check_plugins,
    },
    topics::{Child, ChildOf, ConsumerGroup, Description, MAX_SCHEMA_VERSIONS, NewTopic, Page, TopicEdit},
    users::{NewToken, NewUser},
};
