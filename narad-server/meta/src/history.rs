//! Stores the history of each topic's partitions in the metastore; see
//! [`TopicHistory`](narad_core::internal::TopicHistory).

use std::sync::Arc;

use narad_core::{
    identity::{Incarnation, PartitionId},
    internal::{PartitionHistory, TopicHistory},
};

use crate::{MetaError, failure::Failure, writing::Writing};

/// New facts about the partitions of a topic.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Learned {
    /// The topic.
    pub topic: Arc<str>,
    /// The topic's incarnation.
    pub id: Incarnation,
    /// The facts, by partition.
    pub partitions: Vec<(PartitionId, PartitionHistory)>,
    /// True if the partitions that are not listed have no history. Only a complete report can start the history of a
    /// topic that has none.
    pub is_complete: bool,
}

/// Merges new facts into the topics' records. Their settings and versions do not change.
pub(super) fn remember(transaction: &Writing<'_>, learned: &[Learned]) -> Result<(), Failure> {
    let mut topics = transaction.topics()?;
    for found in learned {
        let mut topic = match topics.expect(&found.topic, found.id) {
            Ok(topic) => topic,
            // The topic was deleted meanwhile.
            Err(Failure::Refused(MetaError::NotFound { .. })) => continue,
            Err(failure) => return Err(failure),
        };
        if topic.history.is_none() && !found.is_complete {
            continue;
        }
        let history = TopicHistory::default();
        history
            .learn((0..).map(PartitionId).zip(topic.history.iter().flat_map(|known| known.iter().copied())));
        history.learn(found.partitions.iter().copied());
        topic.history = Some(history.all().into());
        topics.insert(&topic)?;
    }
    Ok(())
}
