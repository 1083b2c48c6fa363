//! Moves dead letters back to where they came from, or to another topic.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::{
    format::{Header, Headers, Offset},
    identity::PartitionId,
};
use narad_meta::Action;
use narad_queue::{
    headers::{GROUP, own},
    leases::{Delivery, QueueTopic, Receipt, Settle},
};

use crate::{
    Broker, BrokerError,
    catalog::TopicEntry,
    dead_letter_copies::{DEAD_GROUP, DEAD_TOPIC, restage},
    quotas::Payer,
    security::Caller,
};

/// How many messages are read and moved at a time.
const BATCH: usize = 100;

/// Where a dead letter goes.
struct Target {
    topic: Arc<TopicEntry>,
    /// The only consumer group that receives it; `None` for all groups.
    group: Option<String>,
}

impl Broker {
    /// Moves up to `max` messages that wait in the default group of the topic `from`. Each copy is committed before its
    /// message is settled.
    ///
    /// # Errors
    /// `NoTopic` for either topic; `Quota` if the target takes no more. Messages that were moved before an error stay
    /// moved.
    pub(crate) async fn redrive(
        &self,
        caller: &Caller,
        payer: &Payer,
        from: &str,
        to: Option<&str>,
        max: usize,
    ) -> Result<usize, BrokerError> {
        let entry = self.0.catalog.topic(from).await?;
        let to = match to {
            Some(to) if *to == *entry.topic.name => {
                return Err(BrokerError::invalid("to", "the messages are in this topic already"));
            }
            Some(to) => Some(self.0.catalog.topic(to).await?),
            None => None,
        };
        // Each redrive stores the messages again. Only an admin who moves them back to their origin bypasses the
        // quotas.
        let payer = if to.is_some() || !caller.is_admin() { payer } else { &Payer::Broker };
        let (queue, mut moved) = (entry.queue()?, 0);
        for partition in (0..entry.topic.settings.partitions).map(PartitionId) {
            let mut next = Offset::ZERO;
            while moved < max {
                let most = BATCH.min(max - moved);
                let waiting = self.0.queues.pick(queue, partition, next, most).await?;
                let Some(last) = waiting.last() else { break };
                next = last.record.offset.saturating_add(1);
                moved += self.redrive_batch((caller, payer), queue, to.as_ref(), waiting).await?;
            }
        }
        Ok(moved)
    }

    /// Moves the messages in `waiting` that have a destination, and releases the others. Returns how many were moved.
    async fn redrive_batch(
        &self,
        (caller, payer): (&Caller, &Payer),
        from: &QueueTopic,
        to: Option<&Arc<TopicEntry>>,
        waiting: Vec<Delivery>,
    ) -> Result<usize, BrokerError> {
        let mut by_topic: BTreeMap<Arc<str>, (Arc<TopicEntry>, Vec<_>, Vec<_>)> = BTreeMap::new();
        let mut staying = Vec::new();
        for Delivery { record, receipt, .. } in waiting {
            let target = match to {
                Some(topic) => Some(Target { topic: Arc::clone(topic), group: None }),
                None => self.origin(caller, &record.headers).await,
            };
            let Some(Target { topic, group }) = target else {
                staying.push(receipt);
                continue;
            };
            let group = group.as_deref().map(|group| -> Header<'_> { (GROUP, Some(group.as_bytes())) });
            // This fails if the topic is not served now.
            let Ok(staged) = restage(&topic, record, group) else {
                staying.push(receipt);
                continue;
            };
            let name = Arc::clone(&topic.topic.name);
            let (_, messages, leases) = by_topic.entry(name).or_insert((topic, Vec::new(), Vec::new()));
            messages.push(staged);
            leases.push(receipt);
        }
        let (mut moved, mut outcome) = (0, Ok(()));
        for (topic, messages, leases) in by_topic.into_values() {
            let taken = match outcome {
                Ok(()) => match self.count_against_quotas(&topic, &messages, payer).await {
                    Ok(()) => self.take(&topic, messages, None).await,
                    refused => refused,
                },
                Err(_) => Ok(()),
            };
            let how = if outcome.is_ok() && taken.is_ok() { Settle::Ack } else { Settle::Undelivered };
            if how == Settle::Ack {
                moved += leases.len();
            }
            outcome = outcome.and(taken);
            self.settle_all(from, leases, how).await;
        }
        self.settle_all(from, staying, Settle::Undelivered).await;
        // Report a failure only if nothing was moved. The caller repeats the call anyway.
        if moved == 0 { outcome.map(|()| 0) } else { Ok(moved) }
    }

    async fn settle_all(&self, topic: &QueueTopic, leases: Vec<Receipt>, how: Settle) {
        for lease in leases {
            // This fails only if the topic was deleted meanwhile.
            _ = self.0.queues.settle(topic, lease, how).await;
        }
    }

    /// Returns where a dead letter came from. `None` if it cannot go back: it was never dead-lettered, its topic or
    /// group is gone, or the caller may not produce there.
    async fn origin(&self, caller: &Caller, headers: &Headers) -> Option<Target> {
        let text = |name| own(headers, name).and_then(|value| std::str::from_utf8(value).ok());
        let name = text(DEAD_TOPIC)?;
        let group = text(DEAD_GROUP).unwrap_or_default();
        let topic = self.0.catalog.topic(name).await.ok()?;
        let has_group = group.is_empty() || self.0.groups.find(topic.topic.id, group).is_some();
        let is_possible = has_group && caller.may(Action::Produce, name);
        is_possible.then(|| Target { topic, group: Some(group.to_owned()) })
    }
}
