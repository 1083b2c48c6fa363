//! Tells a retention that a user has asked for from a default, and corrects the retentions of earlier releases.
//!
//! A correction must never make a topic keep less.

use serde_json::{Value, json};

use crate::{Topic, TopicSettings, keeps_latest};

/// Returns true if no request has asked for the retention of `topic`. Releases up to 0.5.0 did not record that. Their
/// topics count if they have seven days, or `default_ms`, which is the age that new topics get now.
pub fn has_default_retention(topic: &Topic, default_ms: u64) -> bool {
    topic.is_retention_default.unwrap_or_else(|| {
        let defaults = [default_ms, TopicSettings::default().retention_ms];
        topic.settings.retention.is_none() && defaults.contains(&topic.settings.retention_ms)
    })
}

/// Corrects a retention with which releases up to 0.5.0 deleted more than their user had asked for.
pub(crate) fn upgrade(topic: &mut Topic) {
    if topic.is_retention_default.is_none() {
        keep_latest_values(topic);
        keep_retention_bytes(topic);
    }
}

/// Takes the default retention from a topic that has got the policy `latest` after its creation.
fn keep_latest_values(topic: &mut Topic) {
    let asks_for_both = set_by_kafka(topic, "cleanup.policy")
        .is_some_and(|list| list.contains("compact") && list.contains("delete"));
    let is_default = has_default_retention(topic, TopicSettings::default().retention_ms);
    if is_default && !asks_for_both && keeps_latest(&topic.table) {
        topic.settings.retention_ms = 0;
    }
}

/// Makes a lower bound of the upper one that stood for Kafka's `retention.bytes`, alone or beside an age.
fn keep_retention_bytes(topic: &mut Topic) {
    let bytes = set_by_kafka(topic, "retention.bytes").and_then(|text| text.parse::<u64>().ok());
    let Some(bytes) = bytes.map(|bytes| bytes.max(1)) else { return };
    let Some(policy) = &mut topic.settings.retention else { return };
    let place = if policy.get("name").and_then(Value::as_str) == Some("any") { "/of/1" } else { "" };
    if let Some(size) = policy.pointer_mut(place)
        && *size == json!({ "name": "size", "max": bytes })
    {
        *size = json!({ "name": "size", "min": bytes });
    }
}

/// Returns the value that a client of Kafka has given to a setting. The broker may run without that front end.
fn set_by_kafka<'a>(topic: &'a Topic, name: &str) -> Option<&'a str> {
    let from_v1 = topic.table.get("kafka.from_v1");
    let is_from_v1 = from_v1.is_some_and(|names| names.split(',').any(|one| one == name));
    topic.table.get(&format!("kafka.{name}")).map(String::as_str).filter(|_| !is_from_v1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record;

    const WEEK: u64 = 604_800_000;

    /// Reads a record as 0.5.0 has stored it, with these further fields.
    fn stored(mut fields: Value) -> Topic {
        let common = json!({ "layout": 7, "id": "0000000000000007", "created_at_ms": 5, "version": 1 });
        fields.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
        record::decode("t", fields.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn the_retention_of_an_old_record_is_a_default_if_it_has_the_value_of_one() {
        let is_default = |fields: Value| has_default_retention(&stored(fields), 7_200_000);

        assert!(is_default(json!({ "retention_ms": WEEK })));
        assert!(is_default(json!({ "retention_ms": 7_200_000 })));
        assert!(!is_default(json!({ "retention_ms": 3_600_000 })));
        assert!(!is_default(json!({ "retention_ms": 0, "retention": "consumed" })));
    }

    #[test]
    fn an_old_topic_with_latest_loses_only_a_default_retention() {
        let latest = r#""latest""#;
        let in_kafka = |from_v1: &str| {
            let table = json!({
                "narad.compaction": latest, "kafka.cleanup.policy": "compact,delete", "kafka.from_v1": from_v1
            });
            json!({ "retention_ms": WEEK, "table": table })
        };
        let table = json!({ "narad.compaction": latest });

        for (fields, retention_ms) in [
            (json!({ "retention_ms": WEEK, "table": table }), 0),
            (json!({ "retention_ms": WEEK, "table": table, "default_retention": false }), WEEK),
            (json!({ "retention_ms": 3_600_000, "table": table }), 3_600_000),
            (json!({ "retention_ms": WEEK, "table": { "narad.compaction": r#""tombstones""# } }), WEEK),
            (in_kafka("cleanup.policy,retention.bytes"), 0),
            (in_kafka("retention.bytes"), WEEK),
        ] {
            assert_eq!(stored(fields.clone()).settings.retention_ms, retention_ms, "{fields}");
        }
    }

    #[test]
    fn an_old_upper_bound_becomes_a_lower_one_only_if_a_client_of_kafka_has_set_it() {
        let size = |key: &str| json!({ "name": "size", key: 5000 });
        let with_age =
            |key: &str| json!({ "name": "any", "of": [{ "name": "age", "retention_ms": WEEK }, size(key)] });
        let of_kafka = json!({ "kafka.retention.bytes": "5000" });
        let of_v1 = json!({ "kafka.retention.bytes": "5000", "kafka.from_v1": "retention.bytes" });

        for (policy, table, expected) in [
            (size("max"), of_kafka.clone(), size("min")),
            (with_age("max"), of_kafka, with_age("min")),
            (size("max"), of_v1, size("max")),
            (size("max"), json!({ "kafka.retention.bytes": "7000" }), size("max")),
            (size("max"), json!({}), size("max")),
        ] {
            let topic = stored(json!({ "retention_ms": 0, "retention": policy, "table": table }));

            assert_eq!(topic.settings.retention, Some(expected), "{table}");
        }
    }
}
