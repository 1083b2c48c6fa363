//! Leases messages to consumers and settles the leases.

use std::{
    borrow::Cow,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::{Error, clock::Clock};
use narad_meta::GroupStart;
use narad_produce_log::spans::{self, Operation};
use narad_queue::leases::{Consume, Delivery, QueueError, QueueTopic, Receipt, Settle};
use tracing::Instrument;

use crate::{
    Broker, BrokerError,
    messages::{
        headers::{hide_own, trace_context},
        produce::check_partition,
    },
    shard::{catalog::TopicEntry, groups::InUse},
    topics::counters::{Outcome, TopicLife},
};

/// The shortest lease that a consumer can ask for.
pub const SHORTEST_LEASE: Duration = Duration::from_secs(1);
/// The longest lease that a consumer can ask for, and the longest redelivery delay when it releases a message.
pub const LONGEST_LEASE: Duration = Duration::from_secs(12 * 3600);

/// A running consume. Its duration is recorded when it is dropped, even if the client has left.
struct Waiting<'a> {
    life: &'a TopicLife,
    clock: &'a dyn Clock,
    since: Duration,
    outcome: Outcome,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let took = self.clock.monotonic().saturating_sub(self.since);
        self.life.waits.of(self.outcome).observe(took);
    }
}

impl Broker {
    /// Leases the next messages. Waits for the first one as long as `request` allows, and returns no messages on a
    /// timeout. Dropping the future gives all leases back.
    ///
    /// # Errors
    /// `Invalid` for a partition that the topic does not have; `NoTopic`, including when the topic was deleted during
    /// the wait; `Unserved`.
    pub(crate) async fn consume_unchecked(
        &self,
        topic: &str,
        group: Option<(&str, GroupStart)>,
        request: Consume,
    ) -> Result<Vec<Delivery>, BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let span = spans::messaging(Operation::Receive, &entry.topic.name);
        let deliveries = pin!(self.consume_of(&entry, group, request)).instrument(span.clone()).await?;
        let sizes = deliveries.iter().map(|one| (one.partition.0, one.record.payload.len()));
        spans::messages(&span, sizes);
        if !span.is_disabled() {
            if let Some(first) = deliveries.first() {
                spans::offset(&span, first.record.offset);
            }
            for delivery in &deliveries {
                let sender = trace_context(&delivery.record.headers);
                if let Some(sender) = sender.and_then(|(parent, state)| spans::remote(parent, state)) {
                    spans::link(&span, sender);
                }
            }
        }
        Ok(deliveries)
    }

    async fn consume_of(
        &self,
        entry: &Arc<TopicEntry>,
        group: Option<(&str, GroupStart)>,
        request: Consume,
    ) -> Result<Vec<Delivery>, BrokerError> {
        if let Some(partition) = request.partition {
            check_partition(partition, entry.topic.settings.partitions)?;
        }
        let (queue, _in_use) = self.queue_of(entry, group.map(|(name, start)| (name, Some(start)))).await?;
        let clock = self.0.runtime.clock();
        let mut wait = Waiting {
            life: &entry.life,
            clock: &**clock,
            since: clock.monotonic(),
            outcome: Outcome::Cancelled,
        };
        let mut deliveries = match self.0.queues.consume(&queue, request).await {
            Ok(deliveries) => deliveries,
            Err(QueueError::Storage(error)) => return Err(self.failed(entry, error).await),
            Err(error) => return Err(error.into()),
        };
        wait.outcome = match (deliveries.is_empty(), request.wait.is_zero()) {
            (false, _) => Outcome::Hit,
            (true, false) => Outcome::Timeout,
            (true, true) => Outcome::NoWait,
        };
        drop(wait);
        if deliveries.is_empty() {
            self.still_there(entry).await?;
            entry.life.empty.fetch_add(1, Ordering::Relaxed);
        }
        for delivery in &mut deliveries {
            hide_own(&mut delivery.record);
            if let Some(counters) = entry.counters(delivery.partition) {
                counters.consumed(delivery.record.payload.len() as u64);
            }
        }
        Ok(deliveries)
    }

    /// Acknowledges, renews or gives back one lease.
    ///
    /// # Errors
    /// `LeaseGone` if the lease has expired, was settled, or belongs to another topic.
    pub(crate) async fn settle_unchecked(
        &self,
        topic: &str,
        group: Option<&str>,
        receipt: Receipt,
        how: Settle,
    ) -> Result<(), BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        if receipt.partition.0 >= entry.topic.settings.partitions {
            return Err(BrokerError::LeaseGone);
        }
        let span = spans::messaging(Operation::Settle, &entry.topic.name);
        let (queue, _in_use) = self.queue_for_ack(&entry, group).await?;
        self.0.queues.settle(&queue, receipt, how).instrument(span).await?;
        match how {
            Settle::Extend => _ = entry.life.extended.fetch_add(1, Ordering::Relaxed),
            Settle::Release { .. } => _ = entry.life.released.fetch_add(1, Ordering::Relaxed),
            Settle::Ack | Settle::Undelivered => {}
        }
        Ok(())
    }

    /// Returns the queue of the group that holds the lease. An ack never creates a group.
    pub(crate) async fn queue_for_ack<'a>(
        &self,
        entry: &'a Arc<TopicEntry>,
        group: Option<&str>,
    ) -> Result<(Cow<'a, QueueTopic>, Option<InUse<'_>>), BrokerError> {
        match self.queue_of(entry, group.map(|name| (name, None))).await {
            Err(BrokerError::NoGroup { .. }) => Err(BrokerError::LeaseGone),
            found => found,
        }
    }

    /// Returns the queue of a group, or of the default group. Creates the group if it has a start and does not exist.
    async fn queue_of<'a>(
        &self,
        entry: &'a Arc<TopicEntry>,
        group: Option<(&str, Option<GroupStart>)>,
    ) -> Result<(Cow<'a, QueueTopic>, Option<InUse<'_>>), BrokerError> {
        let queue = entry.queue()?;
        let Some((name, start)) = group else { return Ok((Cow::Borrowed(queue), None)) };
        let (group, in_use) = self.use_group(entry, name, start).await?;
        Ok((Cow::Owned(group.queue_of(queue)), Some(in_use)))
    }

    /// Fails if the topic was deleted meanwhile. Ignores other failures of the lookup: the consume itself has
    /// succeeded.
    async fn still_there(&self, entry: &TopicEntry) -> Result<(), BrokerError> {
        match self.0.catalog.topic(&entry.topic.name).await {
            Ok(current) if current.topic.id != entry.topic.id => {
                Err(BrokerError::NoTopic(entry.topic.name.to_string()))
            }
            Err(gone @ BrokerError::NoTopic(_)) => Err(gone),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Turns a failure of storage into the caller's error: `NoTopic` if the topic was deleted meanwhile.
    pub(crate) async fn failed(&self, entry: &TopicEntry, error: Error) -> BrokerError {
        match self.0.catalog.meta().topic(&entry.topic.name).await {
            Ok(current) if current.as_ref().is_none_or(|topic| topic.id != entry.topic.id) => {
                BrokerError::NoTopic(entry.topic.name.to_string())
            }
            _ if matches!(error, Error::Missing { .. }) => {
                BrokerError::Missing(Arc::clone(&entry.topic.name))
            }
            _ => error.into(),
        }
    }
}
