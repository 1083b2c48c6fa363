//! The broker's operations: topics, produce, consume, settle, replay, users. Front ends call them through a
//! [`Session`], which checks the caller's permissions.
//!
//! To let clients speak another protocol, write a [front end](front_end).
//!
//! Knows no HTTP. Every change of metadata goes through `MetaStore`, every file through the store.

mod activity;
pub mod backup;
mod broker;
mod catalog;
mod compat;
mod consume;
mod counters;
mod data_dir;
mod dead_letter_copies;
mod directories;
mod durability;
mod error;
mod former_codecs;
pub mod front_end;
mod group_series;
mod groups;
mod headers;
mod idempotency;
mod keys;
mod links;
mod loss;
pub mod metric_names;
mod metrics;
mod partition_gauges;
mod plugins;
mod produce;
mod quotas;
mod readiness;
mod redrive;
mod replay;
mod replica;
mod retention;
mod retry_after;
mod reused_offsets;
mod running_calls;
mod schemas;
mod session;
pub mod settings;
mod stats;
mod stored_sizes;
mod tasks;
mod tokens;
mod topic_plugins;
mod topics;
mod upgrade;
mod users;
mod wake;

/// The caller of a request and its rights, from narad-security.
pub use narad_security as security;
pub use narad_security::quotas::{Exceeded, Identity, Scope};

// Re-exports the argument and return types of broker calls, so that a front end needs no other crate.
pub use narad_core::{
    format::{Headers, Offset, Record},
    identity::PartitionId,
    log::OffsetAt,
    metrics::series,
    store::TopicDirectory,
    units::secret::Secret,
};
pub use narad_meta::{
    Action, GivenSettings, GivenUserLimits, Grant, GroupStart, MAX_DELAY_MS, SchemaVersion, Token, Topic,
    TopicSettings, UpTo, User, UserLimits,
};
pub use narad_queue::leases::{Consume, Delivery, Receipt, Settle};

pub use self::{
    activity::{Activity, ActivitySample, TopicActivity},
    broker::Broker,
    consume::{LONGEST_LEASE, SHORTEST_LEASE},
    error::{BrokerError, ErrorKind},
    groups::ConsumerGroup,
    headers::{MAX_HEADER_BYTES, MAX_HEADERS, check_headers},
    idempotency::IdempotencyKey,
    links::Child,
    plugins::check_plugins,
    produce::{DeliverTime, MAX_BATCH_MESSAGES, MAX_KEY_BYTES, MAX_PAYLOAD_BYTES, Message},
    readiness::Readiness,
    replay::{ReadRun, Replayed, Run},
    schemas::MAX_SCHEMA_VERSIONS,
    session::{Consumer, Producer, Session},
    stats::{Description, Gauges, PartitionReport, PartitionStatus},
    tokens::NewToken,
    topics::{ChildOf, NewTopic, Page, TopicEdit},
    users::NewUser,
};
