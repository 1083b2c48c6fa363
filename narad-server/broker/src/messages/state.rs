//! The parts of the broker that a message meets.

use std::sync::Arc;

use narad_core::{clock::Clock, runtime::Runtime};

use crate::{settings::BrokerSettings, shard::Shard, topics::Topics, users::Users};

/// The default of [`BrokerSettings::max_waiting_messages`].
const MAX_WAITING: u64 = 10_000_000;

/// Produces, consumes and replays messages. Checks limits and quotas, but no rights.
pub(crate) struct Messages {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) topics: Arc<Topics>,
    pub(super) users: Arc<Users>,
    pub(super) shard: Arc<Shard>,
    /// True if messages get the trace context of their request.
    pub(super) trace_headers: bool,
    /// How many messages may wait in a partition for their time or their key.
    pub(super) max_waiting: u64,
}

impl Messages {
    pub(crate) fn new(
        runtime: &Runtime,
        topics: Arc<Topics>,
        users: Arc<Users>,
        shard: Arc<Shard>,
        settings: &BrokerSettings,
    ) -> Self {
        Self {
            clock: Arc::clone(runtime.clock()),
            topics,
            users,
            shard,
            trace_headers: settings.topic.trace_headers,
            max_waiting: settings.max_waiting_messages.unwrap_or(MAX_WAITING),
        }
    }
}
