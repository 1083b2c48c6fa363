//! Gives a new topic its placement, and fixes the hash of a child. The fan-out places each copy by that hash, and cannot
//! wait for a change of the metadata.

use narad_meta::{PLACEMENT, TableChange, Topic};
use tokio::time::sleep;

use crate::{
    BrokerError,
    keys::{KeyHash, Placement, Spread},
    routing::RETRY,
    topics::Topics,
};

impl Topics {
    /// Gives a topic that is about to be created all hashes. A child gets that of its `parent`, so that the same producers
    /// can write to both.
    pub(in crate::topics) fn place_new(
        &self,
        topic: &mut Topic,
        parent: Option<&Topic>,
    ) -> Result<(), BrokerError> {
        if self.tracks_keys(topic, topic.needs_one_partition_per_key()) {
            let keys = match parent {
                Some(parent) => Spread::Fixed(Placement::of(parent).map_or(KeyHash::Murmur2, |of| of.hash())),
                None => Spread::Unused(KeyHash::Murmur2),
            };
            let mut table = TableChange::default();
            table.set(PLACEMENT, Placement::new(topic, keys).stored());
            topic.table = table.applied_to(&topic.table)?;
        }
        Ok(())
    }

    /// Prepares a topic for the copies from a parent.
    ///
    /// # Errors
    /// `Invalid` if it is compacted or ordered, and the copies would give its keys second partitions.
    pub(in crate::topics) async fn place_copies(&self, child: &Topic) -> Result<(), BrokerError> {
        loop {
            let entry = self.same(child).await?;
            let is_strict = entry.topic.needs_one_partition_per_key();
            let stored = entry.hosted.placement.as_ref();
            if stored.is_none() && !self.tracks_keys(&entry.topic, is_strict) {
                return Ok(());
            }
            let mut before = self.placement_of(&entry).await?;
            if before.keys == Spread::Chosen && is_strict {
                let reason = format!(
                    "no known hash explains where the producers of topic {} have put its keys, so copies would miss \
                     their partitions: purge it, or use a new topic as the child",
                    child.name
                );
                return Err(BrokerError::invalid("child", reason));
            }
            before.purge = None;
            let next = before.of_child();
            if stored == Some(&next) || self.store_placement(&entry.topic, &next).await?.is_some() {
                return Ok(());
            }
            sleep(RETRY).await;
        }
    }
}
