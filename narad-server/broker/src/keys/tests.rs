//! Tests of the hashes and the rules.

use narad_core::identity::{Incarnation, PartitionId};
use narad_meta::{Topic, TopicName, TopicSettings};

use super::{FIRST_KEYS, Found, Homes, Key, KeyHash, Placement, Spread};

const PARTITIONS: u32 = 3;

fn topic(ordered: bool) -> Topic {
    let settings = TopicSettings { partitions: PARTITIONS, ordered, ..TopicSettings::default() };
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
    let keys: Vec<_> = (0..4).map(|number| format!("key-{number}").into_bytes()).collect();
    let named = [None, Some(0), Some(1), Some(2)].map(|partition| partition.map(PartitionId));
    for (is_ordered, first_keys) in [(true, 0), (true, 1), (false, 2)] {
        let topic = topic(is_ordered);
        for history in 0..16_usize.pow(4) {
            let mut placement = Placement::new(&topic, Spread::Unused(KeyHash::Murmur2));
            let mut accepted = Vec::new();
            for choice in [0, 4, 8, 12].map(|shift| (history >> shift) % 16) {
                let key = Key { is_record: true, ..Key::of_copy(&keys[choice / 4], named[choice % 4]) };
                let Ok(next) = placement.after(&topic, &[key], first_keys) else { continue };
                placement = next.into_owned();
                let home = Homes::from(placement.clone()).partition(key.bytes, PARTITIONS);
                accepted.push((key, key.partition.unwrap_or(home)));
            }
            // Only a topic without promises takes a key after its producers have ruled out each hash.
            if matches!(placement.keys, Spread::Scattered(_)) {
                assert!(!is_ordered, "{accepted:?}");
                continue;
            }

            for (key, home) in accepted.iter().filter(|(key, _)| key.partition.is_none()) {
                let is_at_home =
                    |(other, partition): &(Key<_>, _)| other.bytes != key.bytes || partition == home;
                assert!(accepted.iter().all(is_at_home), "{accepted:?}");
            }
        }
    }
}

#[test]
fn the_messages_of_a_topic_show_its_placement() {
    let explained = |ordered, parts: &[(KeyHash, bool)]| {
        let all: Vec<_> = parts.iter().flat_map(|&(hash, is_record)| found(hash, is_record)).collect();
        Placement::explaining(&topic(ordered), &all, FIRST_KEYS).keys
    };
    let of_v1 = (KeyHash::Narad, false);
    let of_java = (KeyHash::Murmur2, true);

    assert_eq!(explained(false, &[]), Spread::Unused(KeyHash::Narad));
    assert_eq!(explained(false, &[of_v1]), Spread::Fixed(KeyHash::Narad));
    assert_eq!(explained(false, &[of_java]), Spread::Likely(vec![KeyHash::Murmur2]));
    assert_eq!(explained(false, &[of_java, (KeyHash::Crc32, true)]), Spread::Chosen);
    assert_eq!(explained(false, &[of_java, of_v1]), Spread::Scattered(KeyHash::Narad));
    assert_eq!(explained(true, &[of_java, of_v1]), Spread::Fixed(KeyHash::Narad));
}

#[test]
fn a_few_keys_of_the_broker_keep_their_partitions_beside_the_hash_of_a_producer() {
    let of_v1 = found(KeyHash::Narad, false).take(FIRST_KEYS);
    let all: Vec<_> = of_v1.chain(found(KeyHash::Crc32, true).skip(FIRST_KEYS)).collect();

    let homes = Homes::from(Placement::explaining(&topic(false), &all, FIRST_KEYS));

    assert!(all.iter().all(|one| homes.partition(&one.key, PARTITIONS) == one.partition));
}

#[test]
fn a_stored_placement_keeps_its_meaning() {
    let mut topic = topic(false);
    let stored = r#"{"partitions":3,"keys":{"likely":["crc32"]},"first":{"9625390261332436968":0}}"#;
    topic.table = std::sync::Arc::new([(super::PLACEMENT.to_owned(), stored.to_owned())].into());

    let homes = Homes::of(&topic);

    assert_eq!(homes.partition(b"foobar", PARTITIONS), PartitionId(0));
    assert!(found(KeyHash::Crc32, true).all(|one| homes.partition(&one.key, PARTITIONS) == one.partition));
    assert_eq!(homes.placement().unwrap().stored().unwrap(), stored);
}
