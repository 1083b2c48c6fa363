//! The calls that queue protocols such as SQS need beside those of `/v1`.

use std::{pin::pin, sync::Arc};

use narad_meta::Topic;
use narad_queue::leases::{Amend, Amended, Backlog, Consume, Delivery, Proof, Receipt, Runs};
use narad_security::{audit::Change, quotas::Amount};

use super::{Consumer, Producer, Session, requests::Request};
use crate::{
    BrokerError,
    messages::{Envelope, Way},
};

/// What [`Consumer::receive`] got.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Received {
    /// The leased messages.
    pub deliveries: Vec<Delivery>,
    /// True if a partition had as many leases as it may have, so that it gave out nothing.
    pub was_at_limit: bool,
}

impl Session {
    /// Like [`topic`](Self::topic), without a copy. Cheap enough for each request.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn shared_topic(&self, name: &str) -> Result<Arc<Topic>, BrokerError> {
        Ok(Arc::clone(&self.visible(name).await?.topic))
    }

    /// Counts the messages that the default group of a topic has not settled, without those committed and due before `since_ms`.
    /// The counts include every produce that has returned.
    ///
    /// # Errors
    /// As [`topic`](Self::topic); a partition is away or cannot be opened.
    pub async fn backlog(&self, name: &str, since_ms: Option<i64>) -> Result<Backlog, BrokerError> {
        self.parts.messages.backlog(&*self.visible(name).await?, since_ms).await
    }

    /// Returns the topics that send their dead letters to the topic `name`, as far as the caller may see them. They are in
    /// name order.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn dead_letter_senders(&self, name: &str) -> Result<Vec<Arc<Topic>>, BrokerError> {
        let mut senders = Vec::new();
        for sender in &*self.parts.topics.dead_letter_senders(&self.visible(name).await?.topic.name).await? {
            senders.extend(self.quiet().shared_topic(sender).await.ok());
        }
        Ok(senders)
    }
}

impl Producer<'_> {
    /// Stores 1 to 1000 messages, with the front end's own headers and without repeats. Returns one entry for each: the
    /// mark of the first message if this one repeats it, and otherwise `None`. A [`receive`](Consumer::receive) that
    /// begins afterwards finds them. From then on, retention by consumption waits for the topic's default group.
    ///
    /// The messages of one partition are stored in order, all or none. They never go to another partition.
    ///
    /// # Errors
    /// As [`append`](Self::append). `InDoubt` if only the messages of some partitions are stored.
    pub async fn publish(&self, messages: Vec<Envelope>) -> Result<Vec<Option<u128>>, BrokerError> {
        if self.request.is_some() {
            return Err(BrokerError::invalid("Idempotency-Key", "name each message instead"));
        }
        let stored = self.session.parts.messages.publish(self.topic, messages, &self.payer).await;
        stored.map_err(|error| self.logged(error))
    }
}

impl Consumer<'_> {
    /// Like [`consume`](Self::consume), with two differences. It finds each dead letter whose last lease has ended.
    /// And an ordered topic gives several messages of a key at once.
    ///
    /// # Errors
    /// As [`consume`](Self::consume).
    pub async fn receive(&self, request: Consume, runs: Runs) -> Result<Received, BrokerError> {
        self.take_slot()?;
        let messages = &self.session.parts.messages;
        let receive = async {
            let was_at_limit = messages.prepare_receive(self.topic, self.group_name()).await?;
            let deliveries = self.lease(request, Way::Anywhere(Some(&runs))).await?;
            Ok(Received { deliveries, was_at_limit })
        };
        self.metered(pin!(receive), |got| Amount::of(got.deliveries.iter().map(|one| one.record.size())))
            .await
    }

    /// Acks messages, or gives their leases a new length. Returns an outcome for each change, in their order.
    ///
    /// # Errors
    /// `NoTopic`; `Invalid` for a partition that the topic does not have, or a length above 12 hours; a partition is away
    /// or cannot be opened. Some changes may have been made then.
    pub async fn amend(
        &self,
        changes: &[(Receipt, Amend)],
        proof: Proof,
    ) -> Result<Vec<Amended>, BrokerError> {
        self.session.parts.messages.amend(self.topic, self.group_name(), changes, proof).await
    }

    /// Settles all messages that the topic has now, also leased and delayed ones. The topic forgets the names of
    /// [`Once`](crate::Once). Other groups keep their messages.
    ///
    /// # Errors
    /// `NoTopic`, `NoGroup`; a partition is away or cannot be opened.
    pub async fn purge(&self) -> Result<(), BrokerError> {
        let change = Change::new("topic.purge", self.topic).with("group", self.group_name());
        let (topic, group) = (self.topic.to_owned(), self.group_name().map(str::to_owned));
        self.session.change(change, Request::Purge { topic, group }).await
    }

    /// Acks the dead letter that a message has become since the caller received it, at `received_at_ms` in Unix
    /// milliseconds. Call it when an ack was [`Settled`](Amended::Settled). It needs no grant for the dead-letter topic,
    /// and concerns its default group. It searches up to 100,000 dead letters or 400 MiB in each partition.
    ///
    /// Returns `Settled` if it finds no such dead letter, and `LeaseGone` if the dead letter stays because one of the two
    /// topics is ordered.
    ///
    /// # Errors
    /// `NoTopic`; a partition of the dead-letter topic is away or cannot be opened.
    pub async fn ack_dead_letter(
        &self,
        receipt: Receipt,
        received_at_ms: i64,
    ) -> Result<Amended, BrokerError> {
        let messages = &self.session.parts.messages;
        messages.ack_dead_letter(self.topic, self.group_name(), receipt, received_at_ms).await
    }
}
