//! Removes the hashes of single keys that release 0.5.0 has stored with a topic. They give keys away, also those of an
//! encrypted topic. Only an ordered or compacted topic keeps them, and only if its hash cannot find those keys.

use std::sync::Arc;

use redb::ReadableTable;
use serde_json::{Map, Value, json};

use crate::{Topic, failure::Failure, record, rewrite, writing::Writing};

/// The key in a topic's table that says where its keys lie. The broker has the rules for its value.
pub const PLACEMENT: &str = "narad.placement";
/// The key among the store's numbers that says that the free pages of the file have no hashes of keys.
pub(super) const IS_CLEAN: &str = "no-first-keys";

impl Topic {
    /// Returns true if a key in a second partition would break a promise: the topic is ordered or compacted.
    pub fn needs_one_partition_per_key(&self) -> bool {
        self.settings.ordered || self.is_compacted()
    }
}

/// Removes the hashes that `topic` does not need. The rest of its placement stays true.
pub(super) fn drop_first_keys(topic: &mut Topic) {
    if let Some(placement) = without_first_keys(topic) {
        Arc::make_mut(&mut topic.table).insert(PLACEMENT.to_owned(), placement.to_string());
    }
}

fn without_first_keys(topic: &Topic) -> Option<Value> {
    let stored = topic.table.get(PLACEMENT).filter(|stored| stored.contains("first"))?;
    let mut placement: Map<String, Value> = serde_json::from_str(stored).ok()?;
    placement.remove("first")?;
    let is_needed = topic.needs_one_partition_per_key()
        && placement.get("partitions") == Some(&json!(topic.settings.partitions));
    let keys = placement.get_mut("keys")?;
    if let Some(hash) = keys.get("unused") {
        // That hash has placed them all.
        *keys = json!({ "fixed": hash });
    } else if is_needed {
        return None;
    } else if let Some(hash) = keys.get("fixed").or_else(|| keys.pointer("/likely/0")) {
        *keys = json!({ "scattered": hash });
    }
    Some(placement.into())
}

/// Returns true if the stored form of a topic has hashes of keys.
pub(super) fn has_first_keys(record: &[u8]) -> bool {
    str::from_utf8(record).is_ok_and(|text| text.contains(r#"\"first\":{"#))
}

/// Stores the topics of an earlier release without the hashes, and asks for a new file: free pages can have them too.
pub(super) fn clean(transaction: &Writing<'_>) -> Result<(), Failure> {
    let mut topics = transaction.topics()?;
    let mut found = Vec::new();
    for entry in topics.iter()? {
        let (name, bytes) = entry?;
        if has_first_keys(bytes.value()) {
            found.push(record::decode(name.value(), bytes.value())?);
        }
    }
    found.iter().try_for_each(|topic| topics.insert(topic))?;
    transaction.numbers()?.insert(IS_CLEAN, 1_u64)?;
    rewrite::request(transaction)
}

#[cfg(test)]
mod tests {
    use narad_core::identity::Incarnation;

    use super::*;
    use crate::{TopicName, TopicSettings};

    /// Returns what is left of a placement for three partitions, with `keys` and one first key.
    fn upgraded(keys: &Value, ordered: bool, partitions: u32) -> Value {
        let settings = TopicSettings { partitions, ordered, ..TopicSettings::default() };
        let mut topic = Topic::new(TopicName::new("t").unwrap(), Incarnation::new(1), settings, 0);
        let stored = json!({"partitions": 3, "keys": keys, "first": {"77": 1}});
        topic.table = Arc::new([(PLACEMENT.to_owned(), stored.to_string())].into());

        let record = record::encode(&topic).unwrap();

        let placement: Value =
            serde_json::from_str(&record::decode("t", &record).unwrap().table[PLACEMENT]).unwrap();
        assert_eq!(has_first_keys(&record), placement.get("first").is_some());
        placement
    }

    #[test]
    fn only_a_topic_with_a_promise_keeps_first_keys_that_its_hash_cannot_find() {
        let without = |keys: Value| json!({"partitions": 3, "keys": keys});
        let unused = json!({"unused": "murmur2"});
        let likely = json!({"likely": ["crc32", "narad"]});

        assert_eq!(upgraded(&unused, true, 3), without(json!({"fixed": "murmur2"})));
        assert_eq!(upgraded(&likely, false, 3), without(json!({"scattered": "crc32"})));
        assert_eq!(upgraded(&json!({"fixed": "crc32"}), false, 3), without(json!({"scattered": "crc32"})));
        assert_eq!(upgraded(&json!("chosen"), false, 3), without(json!("chosen")));
        assert_eq!(upgraded(&likely, true, 4), without(json!({"scattered": "crc32"})), "it has grown");
        assert_eq!(upgraded(&likely, true, 3)["first"], json!({"77": 1}));
    }
}
