//! Reads the metadata and the assignments of classic consumers, and writes assignments for those in a group of KIP-848.
//!
//! All versions begin alike. Bytes that cannot be read name no further topics.

use std::iter;

use bytes::{Buf, BufMut, Bytes};

/// The protocol type of consumers. The bytes of other types, such as Connect's, mean something else.
pub(super) const CONSUMER: &str = "consumer";

/// Returns the topics of a subscription.
pub(super) fn subscribed_topics(mut bytes: &[u8]) -> impl Iterator<Item = &str> {
    let count = count_after_version(&mut bytes).unwrap_or(0);
    iter::from_fn(move || text(&mut bytes)).take(count)
}

/// Returns the topics of an assignment, each with its partitions.
pub(super) fn assigned_partitions(mut bytes: &[u8]) -> impl Iterator<Item = (&str, Vec<u32>)> {
    let topics = count_after_version(&mut bytes).unwrap_or(0);
    iter::from_fn(move || partitions(&mut bytes)).take(topics)
}

/// Returns what the sender of a subscription goes on reading during a rebalance. Version 0 gives all up before.
pub(super) fn owned_partitions(mut bytes: &[u8]) -> impl Iterator<Item = (&str, Vec<u32>)> {
    let mut count_of_owned = || {
        bytes.try_get_i16().ok().filter(|version| *version > 0)?;
        (0..count(&mut bytes)?).try_for_each(|_| text(&mut bytes).map(drop))?;
        let user_data = count(&mut bytes).unwrap_or(0);
        bytes.split_off(..user_data)?;
        count(&mut bytes)
    };
    let topics = count_of_owned().unwrap_or(0);
    iter::from_fn(move || partitions(&mut bytes)).take(topics)
}

/// Returns true if an assignment has more than partitions, as those of Kafka Streams have.
pub(super) fn has_user_data(mut bytes: &[u8]) -> bool {
    let mut length = || {
        (0..count_after_version(&mut bytes)?).try_for_each(|_| partitions(&mut bytes).map(drop))?;
        count(&mut bytes)
    };
    length().is_some_and(|length| length > 0)
}

/// Writes an assignment of version 0, which every client reads.
pub(super) fn assignment_of(topics: &[(&str, Vec<i32>)]) -> Bytes {
    let length = |length: usize| i32::try_from(length).unwrap_or(i32::MAX);
    let mut bytes = vec![0, 0];
    bytes.put_i32(length(topics.len()));
    for (topic, partitions) in topics {
        bytes.put_i16(topic.len().try_into().unwrap_or(i16::MAX));
        bytes.put_slice(topic.as_bytes());
        bytes.put_i32(length(partitions.len()));
        partitions.iter().for_each(|&partition| bytes.put_i32(partition));
    }
    bytes.put_i32(0);
    bytes.into()
}

fn partitions<'a>(bytes: &mut &'a [u8]) -> Option<(&'a str, Vec<u32>)> {
    let topic = text(bytes)?;
    let partitions: Option<_> = (0..count(bytes)?).map(|_| bytes.try_get_u32().ok()).collect();
    Some((topic, partitions?))
}

fn count_after_version(bytes: &mut &[u8]) -> Option<usize> {
    bytes.try_get_i16().ok()?;
    count(bytes)
}

fn count(bytes: &mut &[u8]) -> Option<usize> {
    bytes.try_get_i32().ok()?.try_into().ok()
}

fn text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let len = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    str::from_utf8(bytes.split_off(..len)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ka_04_counts_are_not_believed() {
        let subscription = b"\0\x03\x7f\xff\xff\xff\0\x01a\0\x02bc\0\x09d";
        let assignment = b"\0\0\x7f\xff\xff\xff\0\x01a\0\0\0\x01\0\0\0\x07\0\x01b\x7f\xff\xff\xff\0\0\0\x01";

        assert_eq!(subscribed_topics(subscription).collect::<Vec<_>>(), ["a", "bc"]);
        assert_eq!(assigned_partitions(assignment).collect::<Vec<_>>(), [("a", vec![7])]);
        assert_eq!(subscribed_topics(b"\0").count(), 0);
    }
}
