//! The broker's operations: topics, produce, consume, settle, replay, users. Front ends call them through a
//! [`Session`], which checks the caller's permissions.
//!
//! To let clients speak another protocol, write a [front end](front_end).
//!
//! Knows no HTTP. Every change of metadata goes through `MetaStore`, every file through the store.

pub mod backup;
mod broker;
mod compat;
mod error;
pub mod front_end;
mod messages;
mod observe;
mod retry_after;
mod session;
pub mod settings;
mod shard;
mod tasks;
mod topics;
mod users;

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
    broker::Broker,
    error::{BrokerError, ErrorKind},
    messages::{
        consume::{LONGEST_LEASE, SHORTEST_LEASE},
        headers::{MAX_HEADER_BYTES, MAX_HEADERS, check_headers},
        produce::{DeliverTime, MAX_BATCH_MESSAGES, MAX_KEY_BYTES, MAX_PAYLOAD_BYTES, Message},
        replay::{ReadRun, Replayed, Run},
    },
    observe::activity::{Activity, ActivitySample, TopicActivity},
    observe::metric_names,
    session::{Consumer, Producer, Session},
    shard::{
        health::Readiness,
        idempotency::IdempotencyKey,
        plugins::configured::check_plugins,
        stats::{Description, Gauges, PartitionReport, PartitionStatus},
    },
    topics::{
        groups::ConsumerGroup,
        links::Child,
        manage::{ChildOf, NewTopic, Page, TopicEdit},
        schemas::MAX_SCHEMA_VERSIONS,
    },
    users::{accounts::NewUser, tokens::NewToken},
};
