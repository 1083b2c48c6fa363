//! How a write changes the placement of a topic.
//!
//! A placement only moves one way: it gains first keys, loses hashes, becomes fixed, or ends without a hash. So a write that
//! needs no change of an old placement also fits each later one, and a node may use its copy without asking the leader.

use std::borrow::Cow;

use narad_core::identity::PartitionId;
use narad_meta::Topic;
use narad_queue::partitioner;

use super::{Key, KeyHash, Keyed, Placement, Spread};
use crate::BrokerError;

/// How many keys the broker places before it relies on a hash. Each can cost a change of the metadata.
pub(crate) const FIRST_KEYS: usize = 10;

/// Returns true if a key in a second partition would break a promise of the topic, even if its producer wants it there.
pub(crate) fn is_strict(topic: &Topic) -> bool {
    topic.settings.ordered || topic.is_compacted()
}

impl Placement {
    /// Returns the placement after `messages` are written. It is borrowed if they change nothing. It gets at most
    /// `first_keys` first keys.
    ///
    /// # Errors
    /// `Message` names the first one that is refused.
    pub(crate) fn after(
        &self,
        topic: &Topic,
        messages: &[impl Keyed],
        first_keys: usize,
    ) -> Result<Cow<'_, Self>, BrokerError> {
        let mut placement = Cow::Borrowed(self);
        for (index, key) in messages.iter().map(Keyed::key).enumerate() {
            let next = match key.partition {
                _ if key.bytes.is_empty() => continue,
                None => placement.after_picking(topic, key, first_keys),
                // A partition that the topic lacks is refused later.
                Some(named) if named.0 >= self.partitions => continue,
                Some(named) => placement.after_naming(topic, key, named),
            };
            if let Some(next) = next.map_err(|why| BrokerError::invalid("key", why).at(index))? {
                placement = Cow::Owned(next);
            }
        }
        Ok(placement)
    }

    /// Returns the placement after the broker has picked the partition of a key, if that changes it.
    fn after_picking(
        &self,
        topic: &Topic,
        key: Key<&[u8]>,
        first_keys: usize,
    ) -> Result<Option<Self>, String> {
        let hashed = || self.hash().partition(key.bytes, self.partitions);
        match self.keys {
            Spread::Scattered(_) if key.is_tombstone && topic.is_compacted() => {
                Err(scattered(topic, self.of_first(key.bytes).unwrap_or_else(hashed)))
            }
            Spread::Fixed(_) | Spread::Scattered(_) => Ok(None),
            _ if self.of_first(key.bytes).is_some() => Ok(None),
            Spread::Chosen if is_strict(topic) => Err(unknown(topic)),
            Spread::Unused(_) | Spread::Likely(_) if self.first.len() < first_keys => {
                let mut next = self.clone();
                next.first.insert(partitioner::hash(key.bytes), hashed().0);
                Ok(Some(next))
            }
            _ => Ok(Some(self.clone().relied_on())),
        }
    }

    /// Returns the placement after a producer has named the partition of a key, if that changes it.
    fn after_naming(
        &self,
        topic: &Topic,
        key: Key<&[u8]>,
        named: PartitionId,
    ) -> Result<Option<Self>, String> {
        let fits = |hash: &KeyHash| hash.partition(key.bytes, self.partitions) == named;
        let narrowed = |hashes: &[KeyHash]| {
            let left: Vec<_> = hashes.iter().copied().filter(fits).collect();
            if left.is_empty() { Spread::Chosen } else { Spread::Likely(left) }
        };
        // The caller of a message has asked for its partition. That of a record has only got it from a library.
        let strayed = |home: PartitionId| {
            if key.is_record || is_strict(topic) {
                return Err(self.elsewhere(topic, key.bytes, home, named));
            }
            Ok(Spread::Scattered(self.hash()))
        };
        let keys = match (&self.keys, self.of_first(key.bytes)) {
            (Spread::Scattered(_), _) => return Ok(None),
            (_, Some(home)) if home != named => strayed(home)?,
            (Spread::Fixed(hash), None) if !fits(hash) => {
                strayed(hash.partition(key.bytes, self.partitions))?
            }
            (Spread::Unused(KeyHash::Narad), None) if !key.is_record => narrowed(&KeyHash::OF_MESSAGES),
            (Spread::Unused(_), None) => narrowed(&KeyHash::OF_RECORDS),
            (Spread::Likely(hashes), None) if !hashes.iter().all(fits) => narrowed(hashes),
            _ => return Ok(None),
        };
        Ok(Some(Self { keys, ..self.clone() }))
    }

    fn elsewhere(&self, topic: &Topic, key: &[u8], home: PartitionId, named: PartitionId) -> String {
        // The hash of the time may have placed a first key.
        let hash = match self.of_first(key) {
            Some(_) => KeyHash::Murmur2,
            None => self.hash(),
        };
        let way_out = match hash.advice().filter(|_| hash.partition(key, self.partitions) == home) {
            Some(partitioner) => format!("give the producer the partitioner {partitioner}"),
            None => "use a new topic".to_owned(),
        };
        format!(
            "in topic {}, this key belongs in partition {home}, not {named}: {way_out}, or send it over /v1 without a partition",
            topic.name
        )
    }
}

fn unknown(topic: &Topic) -> String {
    format!(
        "the producers of the {} topic {} pick partitions in a way that the broker does not know, \
         so it cannot find that of this key: name the partition",
        if topic.is_compacted() { "compacted" } else { "ordered" },
        topic.name
    )
}

fn scattered(topic: &Topic, home: PartitionId) -> String {
    format!(
        "topic {} has keys in more than one partition, from a growth or from producers that disagreed, so a tombstone \
         could miss a value: erase the key, or name the partition. New messages of this key go to partition {home}",
        topic.name
    )
}
