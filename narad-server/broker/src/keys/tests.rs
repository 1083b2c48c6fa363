//! Tests of the hashes and the rules.

use std::borrow::Cow;

use narad_core::identity::{Incarnation, PartitionId};
use narad_meta::{PLACEMENT, TableChange, Topic, TopicName, TopicSettings};

use super::{Found, Homes, Key, KeyHash, Placement, Spread};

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

fn compacted() -> Topic {
    let mut topic = topic(false);
    let policy = "latest".into();
    topic.table = TableChange::default().set_compaction(Some(&policy)).applied_to(&topic.table).unwrap();
    topic
}

fn key(bytes: &[u8], partition: Option<u32>) -> Key<&[u8]> {
    Key { is_copy: false, ..Key::of_copy(bytes, partition.map(PartitionId)) }
}

fn home(placement: &Placement, key: &[u8]) -> PartitionId {
    Homes::new(Some(placement), None).partition(key, PARTITIONS)
}

#[test]
fn each_order_of_writes_is_answered_as_the_kind_of_its_topic_says() {
    let names: Vec<_> = (0..4).map(|number| format!("key-{number}").into_bytes()).collect();
    for topic in [topic(false), compacted(), topic(true)] {
        for history in 0..16_usize.pow(3) {
            let mut placement = Placement::new(&topic, Spread::Unused(KeyHash::Murmur2));
            let mut left = Vec::from(KeyHash::ALL);
            for choice in [0, 4, 8].map(|shift| (history >> shift) % 16) {
                let key = key(&names[choice / 4], [None, Some(0), Some(1), Some(2)][choice % 4]);
                let hash = left.first().copied().unwrap_or(KeyHash::Murmur2);
                let partition = key.partition.unwrap_or(hash.partition(key.bytes, PARTITIONS));
                let fits = |hash: &KeyHash| hash.partition(key.bytes, PARTITIONS) == partition;
                let is_refused = match key.partition {
                    Some(_) => topic.settings.ordered && !left.iter().any(fits),
                    None => topic.is_compacted() && left.is_empty(),
                };

                let next = placement.after(&topic, &[key]).map(Cow::into_owned);

                assert_eq!(next.is_err(), is_refused, "{key:?} after {placement:?}");
                let Ok(next) = next else { continue };
                left.retain(fits);
                placement = next;
                assert_eq!(placement.keys, Spread::left(left.iter().copied()));
                assert_eq!(key.partition.unwrap_or(home(&placement, key.bytes)), partition);
            }
        }
    }
}

#[test]
fn a_compacted_topic_picks_no_partition_in_a_batch_that_rules_out_its_last_hash() {
    let topic = compacted();
    let placement = Placement::new(&topic, Spread::Fixed(KeyHash::Crc32));
    let stray = (home(&placement, b"b").0 + 1) % PARTITIONS;

    assert!(placement.after(&topic, &[key(b"a", None), key(b"b", Some(stray))]).is_err());
}

#[test]
fn copies_rule_out_no_last_hash_and_a_compacted_topic_takes_each_dead_letter() {
    let plain = topic(false);
    let fixed = Placement::new(&plain, Spread::Fixed(KeyHash::Crc32));
    let stray = PartitionId((home(&fixed, b"a").0 + 1) % PARTITIONS);
    let chosen = Placement::new(&plain, Spread::Chosen);

    assert!(fixed.after(&plain, &[Key::of_copy("a", Some(stray))]).is_err());
    assert!(chosen.after(&compacted(), &[Key::of_copy("a", None)]).is_ok());
}

#[test]
fn only_an_accepted_key_removes_the_mark_of_a_purge() {
    let topic = topic(true);
    let marked = Placement { purge: Some(7), ..Placement::new(&topic, Spread::Fixed(KeyHash::Crc32)) };
    let own = home(&marked, b"a").0;
    let mark_after = |key: Key<&[u8]>| marked.after(&topic, &[key]).ok().map(|next| next.purge);

    assert_eq!(mark_after(key(b"a", None)), Some(None));
    assert_eq!(mark_after(key(b"a", Some(own))), Some(None));
    assert_eq!(mark_after(key(b"a", Some((own + 1) % PARTITIONS))), None);
    assert_eq!(mark_after(key(b"", None)), Some(Some(7)));
}

#[test]
fn the_messages_of_a_topic_show_its_placement() {
    let explained = |ordered, parts: &[(KeyHash, bool)]| {
        let all: Vec<_> = parts.iter().flat_map(|&(hash, is_record)| found(hash, is_record)).collect();
        Placement::explaining(&topic(ordered), &all).keys
    };
    let of_v1 = (KeyHash::Narad, false);
    let of_java = (KeyHash::Murmur2, true);

    assert_eq!(explained(false, &[]), Spread::Unused(KeyHash::Narad));
    assert_eq!(explained(false, &[of_v1]), Spread::Fixed(KeyHash::Narad));
    assert_eq!(explained(false, &[of_java]), Spread::Fixed(KeyHash::Murmur2));
    assert_eq!(explained(false, &[of_java, (KeyHash::Crc32, true)]), Spread::Chosen);
    assert_eq!(explained(false, &[of_java, of_v1]), Spread::Scattered(KeyHash::Narad));
    assert_eq!(explained(true, &[of_java, of_v1]), Spread::Fixed(KeyHash::Narad));
}

#[test]
fn only_a_topic_with_a_promise_keeps_a_few_older_keys_beside_the_hash_of_a_producer() {
    let of_v1 = found(KeyHash::Narad, false).take(10);
    let all: Vec<_> = of_v1.chain(found(KeyHash::Crc32, true).skip(10)).collect();

    let placement = Placement::explaining(&compacted(), &all);

    assert!(all.iter().all(|one| home(&placement, &one.key) == one.partition));
    assert_eq!(placement.purged(&compacted()).first, None);
    assert_eq!(Placement::explaining(&topic(false), &all).first, None);
}

#[test]
fn a_stored_placement_keeps_its_meaning() {
    let mut topic = topic(true);
    let stored = r#"{"partitions":3,"keys":{"likely":["crc32"]},"first":{"9625390261332436968":0}}"#;
    topic.table = std::sync::Arc::new([(PLACEMENT.to_owned(), stored.to_owned())].into());

    let placement = Placement::of(&topic).unwrap();

    assert_eq!(home(&placement, b"foobar"), PartitionId(0));
    assert!(placement.after(&topic, &[key(b"foobar", Some(1))]).is_err());
    assert!(found(KeyHash::Crc32, true).all(|one| home(&placement, &one.key) == one.partition));
    assert_eq!(placement.stored().unwrap(), stored);
}
