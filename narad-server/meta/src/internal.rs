//! For Narad's own crates. Not promised: any release can change or remove these items.

use crate::Topic;

/// Returns true if the default group is owed all messages, also in a shard from which it has never consumed.
pub fn expects_default_group(topic: &Topic) -> bool {
    topic.has_default_group || is_queue(topic)
}

/// Returns true if an SQS client has created or changed the topic. Such clients read in the default group. The record
/// must say so alone, because the broker may run without that front end.
pub fn is_queue(topic: &Topic) -> bool {
    topic.table.keys().any(|key| key.starts_with("sqs."))
}
