//! Reads the topics in the metadata and the assignments of classic consumers, for grants and for reports.
//!
//! All versions begin alike. Bytes that cannot be read name no further topics.

use std::iter;

use bytes::Buf;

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
    let next = move || {
        let topic = text(&mut bytes)?;
        let partitions: Option<_> = (0..count(&mut bytes)?).map(|_| bytes.try_get_u32().ok()).collect();
        Some((topic, partitions?))
    };
    iter::from_fn(next).take(topics)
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
