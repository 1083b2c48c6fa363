//! Finds the topics that the members of a group of KIP-848 mean (KA-90).

use std::sync::Arc;

use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use narad_broker::{Broker, BrokerError, OwnerWatch, security::Caller};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    access::group_fault,
    consumer::{Answers, Question, Topic, Topics},
    pattern::Pattern,
};
use crate::{
    fault::{Fault, Result},
    ids::{all_topics, topic_id},
};

type Listing = Arc<Vec<(Uuid, Topic)>>;

#[derive(Default)]
pub(super) struct Catalog {
    /// A watch of the broker's metadata, and how often it has reported a change.
    metadata: Mutex<Option<(OwnerWatch, u64)>>,
    /// All topics, with the version at which they were listed. The patterns of all groups share it.
    listing: tokio::sync::Mutex<(u64, Listing)>,
}

impl Catalog {
    /// Returns a number above 0 that grows when topics or grants may have changed.
    pub(super) fn version(&self, broker: &Broker) -> u64 {
        let mut metadata = self.metadata.lock();
        let (watch, version) =
            metadata.get_or_insert_with(|| (broker.session(Caller::anybody()).watch_owners(), 1));
        if watch.changed().now_or_never().is_some() {
            *version += 1;
        }
        *version
    }

    /// Answers the questions of a group. A pattern that has become too slow fails only the member that asks.
    pub(super) async fn answer(
        &self,
        broker: &Broker,
        version: u64,
        questions: Vec<Question>,
    ) -> Result<Answers> {
        let mut all = Vec::new();
        for question in questions {
            let topics = match self.topics(broker, version, &question).await {
                Err(fault) if fault.error == ResponseError::InvalidRegularExpression && !question.is_own => {
                    None
                }
                found => Some(Arc::new(found?)),
            };
            all.push((question, topics));
        }
        Ok(Answers { version, all })
    }

    /// Returns the topics that are named, and those that match and may be consumed.
    pub(super) async fn topics(&self, broker: &Broker, version: u64, question: &Question) -> Result<Topics> {
        let session = broker.session(Caller::anybody());
        let mut topics = Topics::new();
        if !question.interest.regex.is_empty() {
            let listing = self.listing(broker, version).await?;
            let asked = question.clone();
            let identity = question.client.identity();
            let matched = broker.memory().compute(&identity, move || matching(&asked, &listing));
            topics = matched.await.map_err(group_fault)??;
        }
        for name in &question.interest.names {
            match session.shared_topic(name).await {
                Ok(topic) => topics.extend([entry(&topic)]),
                Err(BrokerError::NoTopic(_) | BrokerError::TopicName(_)) => {}
                Err(error) => return Err(group_fault(error)),
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(topics)
    }

    async fn listing(&self, broker: &Broker, version: u64) -> Result<Listing> {
        let mut listing = self.listing.lock().await;
        if listing.0 < version {
            let session = broker.session(Caller::anybody());
            let all = all_topics(&session).await.map_err(group_fault)?;
            *listing = (version, Arc::new(all.iter().map(entry).collect()));
        }
        Ok(Arc::clone(&listing.1))
    }
}

fn matching(question: &Question, all: &[(Uuid, Topic)]) -> Result<Topics> {
    let wrong = |reason| Fault::new(ResponseError::InvalidRegularExpression, reason);
    let mut pattern = Pattern::new(&question.interest.regex).map_err(wrong)?;
    let mut topics = Topics::new();
    for (id, topic) in all.iter().filter(|(id, topic)| question.allows(id, &topic.name)) {
        if pattern.matches(&topic.name).map_err(wrong)? {
            topics.insert(*id, topic.clone());
        }
    }
    Ok(topics)
}

fn entry(topic: &narad_broker::Topic) -> (Uuid, Topic) {
    (
        topic_id(topic),
        Topic { name: topic.name.to_string(), partitions: topic.settings.partitions.cast_signed() },
    )
}
