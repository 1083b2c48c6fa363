//! Leases messages to consumers.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::clock::Clock;
use narad_core::internal::metrics::Histogram;
use narad_queue::{
    leases::{Consume, Delivery, Runs},
    spans,
    spans::Operation,
};
use tracing::Instrument;

use super::{Messages, headers::hide_own, traced};
use crate::{BrokerError, routing::calls, topics::TopicEntry};

/// The shortest lease that a consumer can ask for.
pub const SHORTEST_LEASE: Duration = Duration::from_secs(1);
/// The longest lease that a consumer can ask for, and the longest redelivery delay when it releases a message.
pub const LONGEST_LEASE: Duration = Duration::from_secs(12 * 3600);

/// Where a consume looks for messages.
#[derive(Clone, Copy)]
pub(crate) enum Way<'a> {
    /// In all shards. With runs, an ordered topic gives several messages of a key at once.
    Anywhere(Option<&'a Runs>),
    /// In this shard, which this process must serve.
    Here(u32),
}

/// A running consume. Its duration is recorded when it is dropped, even if the client has left.
struct Waiting<'a> {
    clock: &'a dyn Clock,
    since: Duration,
    /// `None` if there is nothing to record.
    outcome: Option<&'a Histogram>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome {
            outcome.observe(self.clock.monotonic().saturating_sub(self.since));
        }
    }
}

impl Messages {
    /// Leases the next messages. Waits for the first one as long as `request` allows, and returns no messages on a
    /// timeout. Dropping the future gives all leases back.
    ///
    /// # Errors
    /// `Invalid` for a partition that the topic does not have; `NoTopic`, including when the topic was deleted during
    /// the wait; `NoGroup`; `Unserved`.
    pub(crate) async fn consume(
        &self,
        topic: &str,
        group: Option<&str>,
        request: Consume,
        way: Way<'_>,
    ) -> Result<Vec<Delivery>, BrokerError> {
        let entry = self.topics.get(topic).await?;
        let span = spans::of_group(Operation::Receive, "receive", &entry.topic.name, group);
        let consumed = pin!(self.consume_of(&entry, group, request, way)).instrument(span.clone()).await;
        let deliveries = consumed.inspect_err(|error| {
            // For a missing group, the session creates it and consumes again.
            if !matches!(error, BrokerError::NoGroup { .. }) {
                traced::failed(&span, error);
            }
        })?;
        let sizes = deliveries.iter().map(|one| (one.partition.0, one.record.payload.len()));
        spans::messages(&span, sizes);
        if !span.is_disabled() {
            if let Some(first) = deliveries.first() {
                spans::offset(&span, first.record.offset);
            }
            traced::link_senders(&span, deliveries.iter().map(|one| &one.record.headers));
        }
        Ok(deliveries)
    }

    async fn consume_of(
        &self,
        entry: &Arc<TopicEntry>,
        group: Option<&str>,
        request: Consume,
        way: Way<'_>,
    ) -> Result<Vec<Delivery>, BrokerError> {
        if let Some(partition) = request.partition {
            entry.hosted.check_partition(partition)?;
        }
        entry.hosted.check_served()?;
        let clock = &*self.clock;
        let mut wait =
            Waiting { clock, since: clock.monotonic(), outcome: Some(&entry.life.waits.cancelled) };
        let consumed = match way {
            Way::Anywhere(runs) => {
                calls::leases::consume(&self.shards, &entry.hosted, group, request, runs).await
            }
            Way::Here(shard) => {
                calls::leases_here::consume_here(&self.shards, &entry.hosted, group, shard, request).await
            }
        };
        wait.outcome = match &consumed {
            Ok(deliveries) if !deliveries.is_empty() => Some(&entry.life.waits.hit),
            Ok(_) if request.wait.is_zero() => Some(&entry.life.waits.no_wait),
            Ok(_) => Some(&entry.life.waits.timeout),
            // The session creates the group, and consumes again.
            Err(BrokerError::NoGroup { .. }) => None,
            Err(_) => Some(&entry.life.waits.cancelled),
        };
        drop(wait);
        let mut deliveries = consumed?;
        if deliveries.is_empty() {
            self.still_there(entry).await?;
            entry.life.empty.fetch_add(1, Ordering::Relaxed);
        }
        for delivery in &mut deliveries {
            hide_own(&mut delivery.record);
            if let Some(counters) = entry.counters(delivery.partition) {
                counters.consumed.count(1, delivery.record.payload.len() as u64);
            }
        }
        Ok(deliveries)
    }

    /// Fails if the topic was deleted meanwhile. Ignores other failures of the lookup: the consume itself has
    /// succeeded.
    async fn still_there(&self, entry: &TopicEntry) -> Result<(), BrokerError> {
        match self.topics.same(&entry.topic).await {
            Err(gone @ BrokerError::NoTopic(_)) => Err(gone),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
