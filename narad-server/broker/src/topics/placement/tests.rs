//! Tests of the parts without I/O.

use narad_core::identity::{Incarnation, PartitionId};
use narad_meta::{Topic, TopicName, TopicSettings};

use super::{Key, KeyHash, Placement, sample::Found};

const PARTITIONS: u32 = 3;

fn topic(ordered: bool) -> Topic {
    let mut settings = TopicSettings::default();
    settings.partitions = PARTITIONS;
    settings.ordered = ordered;
    Topic::new(TopicName::new("t").unwrap(), Incarnation::new(1), settings, 0)
}

fn found(hash: KeyHash, is_record: bool) -> impl Iterator<Item = Found> {
    (0..30).map(move |number| {
        let key = format!("key-{number}").into_bytes();
        Found { partition: hash.partition(&key, PARTITIONS), key, is_record }
    })
}

#[test]
fn the_hashes_are_those_of_kafkas_clients() {
    let of = |hash: KeyHash, key: &str| hash.partition(key.as_bytes(), u32::MAX).0;

    let murmur2 =
        ["a", "21", "abc", "foobar", "a-little-bit-long-string"].map(|key| of(KeyHash::Murmur2, key));

    assert_eq!(murmur2, [584_102_524, 1_173_551_340, 479_470_107, 1_357_151_166, 1_161_502_112]);
    assert_eq!(of(KeyHash::Crc32, "foobar"), 2_666_930_069);
    assert_eq!(of(KeyHash::Narad, "foobar"), 0xBF9C_F968);
    assert_eq!(of(KeyHash::Fnv1a, "foobar"), 0x4063_0698);
}

#[test]
fn no_order_of_writes_gives_a_key_that_the_broker_has_placed_a_second_partition() {
    let topic = topic(true);
    let keys: Vec<_> = (0..4).map(|number| format!("key-{number}").into_bytes()).collect();
    let named = [None, Some(0), Some(1), Some(2)].map(|partition| partition.map(PartitionId));
    for history in 0..16_usize.pow(4) {
        let mut placement = Placement::Unused;
        let mut accepted = Vec::new();
        for choice in [0, 4, 8, 12].map(|shift| (history >> shift) % 16) {
            let key = Key { is_record: true, ..Key::of_copy(&keys[choice / 4], named[choice % 4]) };
            let Ok(next) = placement.after(&topic, &[key]) else { continue };
            placement = next.into_owned();
            let hashed = placement.hash().partition(key.bytes, PARTITIONS);
            accepted.push((key, key.partition.unwrap_or(hashed)));
        }

        for (key, home) in accepted.iter().filter(|(key, _)| key.partition.is_none()) {
            let is_at_home = |(other, partition): &(Key<_>, _)| other.bytes != key.bytes || partition == home;
            assert!(accepted.iter().all(is_at_home), "{accepted:?}");
        }
    }
}

#[test]
fn the_messages_of_a_topic_show_its_placement() {
    let explained = |ordered, parts: &[(KeyHash, bool)]| {
        let all: Vec<_> = parts.iter().flat_map(|&(hash, is_record)| found(hash, is_record)).collect();
        Placement::explaining(&topic(ordered), &all)
    };
    let of_v1 = (KeyHash::Narad, false);
    let of_java = (KeyHash::Murmur2, true);

    assert_eq!(explained(false, &[]), Placement::Unused);
    assert_eq!(explained(false, &[of_v1]), Placement::own());
    assert_eq!(
        explained(false, &[of_java]),
        Placement::Hashed { hashes: vec![KeyHash::Murmur2], fixed: false }
    );
    assert_eq!(explained(false, &[of_java, (KeyHash::Crc32, true)]), Placement::Chosen);
    assert_eq!(explained(false, &[of_java, of_v1]), Placement::Scattered(KeyHash::Narad));
    assert_eq!(explained(true, &[of_java, of_v1]), Placement::own());
}
