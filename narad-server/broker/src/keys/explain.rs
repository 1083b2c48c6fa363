//! Finds the placement that explains some of a topic's messages.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::{format::Record, identity::PartitionId};
use narad_meta::Topic;
use narad_queue::{
    headers::{GROUP, PREFIX},
    partitioner,
};

use super::{KeyHash, Placement, Spread};

/// The most keys that keep a partition against the hash of their topic.
const FEW: usize = 10;
const SCATTERED: Spread = Spread::Scattered(KeyHash::Narad);

/// A key that a topic has.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) key: Vec<u8>,
    pub(super) partition: PartitionId,
    /// True if it came in a batch of records. Otherwise the broker has most likely placed it.
    pub(super) is_record: bool,
}

impl Found {
    /// Returns `None` for a record that says nothing about where its key belongs.
    pub(crate) fn of(record: &Record, partition: PartitionId) -> Option<Self> {
        // Only records have a create time. A dead letter keeps it, and has headers of the broker.
        let is_copy = record
            .headers
            .iter()
            .any(|(name, _)| name.strip_prefix(PREFIX).is_some_and(|rest| rest.starts_with("dead-")));
        let is_record = record.created_at_ms.is_some() && !is_copy;
        // An erase writes to each partition, and redrives of earlier releases have moved keys.
        let may_stray = (record.null_payload && !is_record) || record.headers.get(GROUP).is_some();
        (!record.key.is_empty() && !may_stray).then(|| Self {
            key: record.key.to_vec(),
            partition,
            is_record,
        })
    }
}

impl Placement {
    /// Returns the placement of a topic that has these keys, and has had the broker's own hash so far.
    pub(crate) fn explaining(topic: &Topic, found: &[Found]) -> Self {
        let fits =
            |hash: KeyHash, one: &Found| hash.partition(&one.key, topic.settings.partitions) == one.partition;
        let (records, messages): (Vec<&Found>, Vec<&Found>) = found.iter().partition(|one| one.is_record);
        let is_of_producers = messages.is_empty() && topic.parent.is_none();
        let of_records =
            Spread::left(KeyHash::ALL.into_iter().filter(|&hash| records.iter().all(|one| fits(hash, one))));
        let of_all = KeyHash::Narad.and_others().filter(|&hash| found.iter().all(|one| fits(hash, one)));
        let is_own = messages.iter().all(|one| fits(KeyHash::Narad, one));

        let keys = match Spread::left(of_all) {
            _ if found.is_empty() => Spread::Unused(KeyHash::Narad),
            _ if is_of_producers => of_records,
            Spread::Chosen if is_own && topic.needs_one_partition_per_key() && topic.parent.is_none() => {
                if let Some(first) = beside(&messages, &records) {
                    return Self { first: Some(Arc::new(first)), ..Self::new(topic, of_records) };
                }
                // Consumers get past the strays of an ordered topic, so it only has to take no more.
                if topic.settings.ordered { Spread::Fixed(KeyHash::Narad) } else { SCATTERED }
            }
            Spread::Chosen => SCATTERED,
            keys => keys,
        };
        Self::new(topic, keys)
    }
}

/// Returns the partitions of the keys of `messages`, if they are few and `records` have none of them elsewhere. Earlier
/// releases let the broker's hash and a producer's share a topic.
fn beside(messages: &[&Found], records: &[&Found]) -> Option<BTreeMap<u64, u32>> {
    let place = |one: &&Found| (partitioner::hash(&one.key), one.partition.0);
    let first: BTreeMap<u64, u32> = messages.iter().map(place).collect();
    let agrees = |(key, partition): (u64, u32)| first.get(&key).is_none_or(|&home| home == partition);
    let is_apart = records.iter().map(place).all(agrees);
    (first.len() <= FEW && is_apart).then_some(first)
}
