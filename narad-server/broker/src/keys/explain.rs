//! Finds the placement that explains some of a topic's messages.

use std::collections::BTreeMap;

use narad_core::{format::Record, identity::PartitionId};
use narad_meta::Topic;
use narad_queue::{
    headers::{GROUP, PREFIX},
    partitioner,
};

use super::{KeyHash, Placement, Spread};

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
    /// Returns the placement of a topic that has these keys, and has had the broker's own hash so far. It gets at most
    /// `first_keys` first keys.
    pub(crate) fn explaining(topic: &Topic, found: &[Found], first_keys: usize) -> Self {
        let fits =
            |hash: KeyHash, one: &Found| hash.partition(&one.key, topic.settings.partitions) == one.partition;
        let is_own = |one: &Found| fits(KeyHash::Narad, one);
        let explained = |some: &[&Found]| {
            let mut hashes = Vec::from(KeyHash::OF_RECORDS);
            hashes.retain(|&hash| some.iter().all(|one| fits(hash, one)));
            (!hashes.is_empty()).then_some(Spread::Likely(hashes))
        };
        let scattered = Spread::Scattered(KeyHash::Narad);
        if topic.parent.is_some() {
            let keys = if found.iter().all(is_own) { Spread::Fixed(KeyHash::Narad) } else { scattered };
            return Self::new(topic, keys);
        }
        let (records, messages): (Vec<&Found>, Vec<&Found>) = found.iter().partition(|one| one.is_record);
        if !messages.iter().all(|one| is_own(one)) {
            // The topic has grown, or callers have named partitions.
            return Self::new(topic, explained(&[records, messages].concat()).unwrap_or(scattered));
        }
        let first: BTreeMap<u64, u32> =
            messages.iter().map(|one| (partitioner::hash(&one.key), one.partition.0)).collect();
        let agrees = |one: &&Found| {
            first.get(&partitioner::hash(&one.key)).is_none_or(|&partition| partition == one.partition.0)
        };
        if first.len() <= first_keys && records.iter().all(agrees) {
            let keys =
                if records.is_empty() { Some(Spread::Unused(KeyHash::Narad)) } else { explained(&records) };
            return Self { first, ..Self::new(topic, keys.unwrap_or(Spread::Chosen)) };
        }
        // Consumers get past the strays of an ordered topic, so it only has to take no more.
        let is_fixed = topic.settings.ordered || found.iter().all(is_own);
        Self::new(topic, if is_fixed { Spread::Fixed(KeyHash::Narad) } else { scattered })
    }
}
