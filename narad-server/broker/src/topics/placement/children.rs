//! Fixes the hash of a child. The fan-out places each copy by it, and cannot wait for a change of the metadata.

use narad_meta::{TableChange, Topic};
use tokio::time::sleep;

use crate::{
    BrokerError,
    keys::{KeyHash, PLACEMENT, Placement, Spread, is_strict},
    routing::RETRY,
    topics::{TopicEntry, Topics},
};

impl Topics {
    /// Gives a child that is about to be created the hash of its parent, so that the same producers can write to both.
    pub(in crate::topics) fn place_new_child(
        &self,
        child: &mut Topic,
        parent: &TopicEntry,
    ) -> Result<(), BrokerError> {
        if self.expects_records() && child.settings.partitions > 1 {
            let hash = parent.hosted.homes.placement().map_or(KeyHash::Murmur2, Placement::hash);
            let mut table = TableChange::default();
            table.set(PLACEMENT, Placement::new(child, Spread::Fixed(hash)).stored());
            child.table = table.applied_to(&child.table)?;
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
            let stored = entry.hosted.homes.placement();
            if stored.is_none() && !self.tracks_keys(&entry) {
                return Ok(());
            }
            let before = self.placement_of(&entry).await?;
            if before.keys == Spread::Chosen && is_strict(&entry.topic) {
                let reason = format!(
                    "the producers of topic {} pick partitions in a way that the broker does not know, \
                     so copies would miss those of their keys: use a new topic as the child",
                    child.name
                );
                return Err(BrokerError::invalid("child", reason));
            }
            let next = before.relied_on();
            if stored == Some(&next) || self.store_placement(&entry.topic, &next).await? {
                return Ok(());
            }
            sleep(RETRY).await;
        }
    }
}
