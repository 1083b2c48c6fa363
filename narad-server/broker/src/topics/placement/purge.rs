//! Resets the placement of a topic that a purge has emptied.
//!
//! A key that is written during the purge can outlast it, and must keep its partition. So the purge marks the placement
//! first, each later key removes the mark, and only a placement that still has it is reset. A write that has begun before
//! the mark prevents the reset too.

use narad_meta::Topic;

use crate::{BrokerError, keys::Placement, routing::calls, topics::Topics};

/// A topic whose placement has the mark of a purge.
pub(crate) struct Marked {
    topic: Topic,
    purged: Placement,
}

impl Topics {
    /// Call it before any message is purged. Returns `None` if the placement is to stay.
    pub(crate) async fn mark_placement(&self, topic: &Topic) -> Result<Option<Marked>, BrokerError> {
        let entry = self.same(topic).await?;
        let Some(mut placement) = entry.hosted.placement.clone() else { return Ok(None) };
        let purged = placement.purged(&entry.topic);
        if purged == placement {
            return Ok(None);
        }
        placement.purge = Some(rand::random());
        let Some(topic) = self.store_placement(&entry.topic, &placement).await? else { return Ok(None) };
        if topic.needs_one_partition_per_key() && calls::seek::may_write_keys(&self.shards, &topic).await {
            return Ok(None);
        }
        Ok(Some(Marked { topic, purged }))
    }

    /// Call it once all partitions are purged, with the outcome of the mark. A failed mark must not stop a purge.
    pub(crate) async fn reset_placement(
        &self,
        marked: Result<Option<Marked>, BrokerError>,
    ) -> Result<(), BrokerError> {
        let Some(Marked { topic, purged }) = marked? else { return Ok(()) };
        self.store_placement(&topic, &purged).await.map(drop)
    }
}
