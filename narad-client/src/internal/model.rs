//! Topics and users as `/v1` represents them. Unknown fields of newer servers are kept and included in JSON output.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value, value::RawValue};

/// The versions of a topic's schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct Schemas {
    /// The topic.
    pub topic: String,
    /// The current version; 0 if there is none.
    pub version: u32,
    /// All versions, the oldest first.
    pub versions: Vec<SchemaVersion>,
}

/// A version of a topic's schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct SchemaVersion {
    /// Its number.
    pub version: u32,
    /// The schema as it was written.
    pub schema: Box<RawValue>,
}

/// A backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct Backup {
    pub id: String,
    /// The directory or URL.
    pub to: String,
    /// `running`, `done` or `failed`.
    pub state: String,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub took_ms: u64,
    /// The number of topics, once it is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<u64>,
    /// Links and other entries that are not in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<u64>,
    pub files: u64,
    pub total_bytes: u64,
    pub linked_bytes: u64,
    pub copied_bytes: u64,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The restore of a topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Restore {
    pub id: String,
    pub topic: String,
    /// `running`, `done` or `failed`.
    pub state: String,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The segments that were damaged in the backup, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damaged: Option<Vec<String>>,
}

/// A topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Distinguishes this topic from earlier and later ones with the same name.
    pub id: String,
    /// The number of partitions.
    pub partitions: u32,
    /// How long messages are kept; 0 means for ever.
    pub retention_ms: u64,
    /// How long a lease lasts.
    pub visibility_timeout_ms: u64,
    /// The creation time in Unix seconds.
    pub created_at: Number,
    /// Statistics of the partitions, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partition_stats: Vec<PartitionStats>,
    /// The current schema. It stays text, because it may nest deeper than the JSON parser allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Box<RawValue>>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The statistics of a partition.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionStats {
    /// The partition's number.
    pub index: u32,
    /// The number of segment files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments: Option<u64>,
    /// The oldest offset that is still stored.
    #[serde(default)]
    pub oldest_offset: Option<u64>,
    /// The offset of the next record.
    #[serde(default)]
    pub next_offset: Option<u64>,
    /// The end of the readable offsets, exclusive.
    #[serde(default)]
    pub high_watermark: Option<u64>,
    /// The oldest offset that is not acked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_offset: Option<u64>,
    /// The number of messages from `consumer_offset` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_messages: Option<u64>,
    /// False if that is an upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_exact: Option<bool>,
    /// The number of all its messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// False if that is an upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages_exact: Option<bool>,
    /// The size of all segment files in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The partition's condition.
    #[serde(default)]
    pub status: Option<String>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// A page of topics.
#[derive(Debug, Deserialize)]
pub struct TopicPage {
    /// The topics in name order.
    pub topics: Vec<Topic>,
    /// The token for the next page; empty on the last one.
    #[serde(default)]
    pub next_page_token: String,
}

/// The children of a topic.
#[derive(Debug, Deserialize)]
pub struct Children {
    /// The children in name order.
    pub children: Vec<Child>,
}

/// A child of a topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Child {
    /// Its name.
    pub name: String,
    /// How old a message must be before it is copied.
    pub delay_ms: u64,
    /// The number of messages that the child has not received yet.
    pub lag_messages: u64,
    /// False if that is an upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_exact: Option<bool>,
    /// True if that number covers all partitions.
    pub lag_complete: bool,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The consumer groups of a topic.
#[derive(Debug, Deserialize)]
pub struct Groups {
    /// The groups in name order.
    pub groups: Vec<Group>,
    /// The groups that read by offset, in name order.
    #[serde(default)]
    pub offset_groups: Vec<Group>,
}

/// A consumer group.
#[derive(Debug, Serialize, Deserialize)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// The requested start position: a keyword, or a time in Unix milliseconds. Null for an offset group.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub start: Value,
    /// The number of messages from the oldest that is not acked to the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_messages: Option<u64>,
    /// False if that is an upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_exact: Option<bool>,
    /// When it was last used, in Unix seconds.
    pub last_active_at: Number,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The activity of all topics.
#[derive(Debug, Deserialize)]
pub struct Activity {
    /// The topics in name order.
    pub topics: Vec<TopicActivity>,
}

/// The activity of a topic.
#[derive(Debug, Deserialize)]
pub struct TopicActivity {
    /// Its name.
    pub name: String,
    /// The lag of its slowest group, if that is known.
    pub lag_messages: Option<u64>,
    /// False if that is an upper bound.
    pub lag_exact: Option<bool>,
}

/// The directories that belong to no topic.
#[derive(Debug, Deserialize)]
pub struct Directories {
    /// The directories in name order.
    pub directories: Vec<Directory>,
}

/// A directory that belongs to no topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Directory {
    /// Its name.
    pub directory: String,
    /// The name of the topic that it belonged to.
    pub topic: String,
    /// The incarnation of that topic, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The number of partitions in the directory.
    pub partitions: u32,
    /// True if the server has quarantined it.
    pub quarantined: bool,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// A user.
#[derive(Debug, Serialize, Deserialize)]
pub struct User {
    /// Its name.
    pub username: String,
    /// True for the first user, which may do everything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub root: bool,
    /// What the user may do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<Grant>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// An API token.
#[derive(Debug, Serialize, Deserialize)]
pub struct Token {
    /// Identifies the token among its user's tokens.
    pub id: String,
    /// The token itself. It is returned only when the token is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// What the token is for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// In Unix milliseconds.
    pub created_at_ms: i64,
    /// In Unix milliseconds; `None` if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<i64>,
}

/// Allows one action on some topics.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Grant {
    /// The allowed action.
    pub action: String,
    /// The topics: names, or prefixes that end in `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub patterns: Vec<String>,
}

/// A broker's readiness.
#[derive(Debug, Deserialize, Serialize)]
pub struct Readiness {
    /// `ready`.
    pub status: String,
    /// What does not work, with reasons.
    #[serde(default)]
    pub degraded: Vec<String>,
}

/// The nodes of a cluster.
#[derive(Debug, Deserialize)]
pub struct Members {
    /// The living nodes.
    pub members: Vec<Member>,
}

/// A node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Where clients reach it.
    pub addr: String,
    /// True if it has the metastore.
    pub leader: bool,
    /// True if it takes no shards.
    pub draining: bool,
    /// How many shards it owns.
    pub owned_shards: u32,
    /// How many partitions it serves.
    pub owned_partitions: u64,
    /// How many of them lie only on its disk.
    pub local_partitions: u64,
    /// How many local partitions it had, and no living node has.
    pub away_partitions: u64,
    /// Why a drain cannot move its local partitions.
    pub decommission_blocked: Vec<super::cluster::Reason>,
    /// `alive` or `dead`.
    pub status: String,
    /// Its name.
    pub id: String,
    /// Its version of narad, if it reports one.
    #[serde(default)]
    pub version: Option<String>,
}

/// An access key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AccessKey {
    pub access_key_id: String,
    /// Only when the key is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    pub created_at_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<i64>,
}

/// What one request of a redrive has done.
#[derive(Debug, Deserialize)]
pub struct Moved {
    /// How many messages it has moved.
    pub moved: u64,
    /// The `from` of the next request.
    #[serde(default)]
    pub next: Vec<u64>,
    /// Why messages have stayed.
    #[serde(default)]
    pub stayed: Vec<String>,
}

/// Which dead letters a redrive moves, and where to.
#[derive(Debug, Clone, Serialize)]
pub struct Redrive<'a> {
    /// Another topic for all of them.
    pub to: Option<&'a str>,
    /// Only those that died in this group. The empty name stands for the default group.
    pub group: Option<&'a str>,
    /// Only those whose reason contains this text.
    pub reason: Option<&'a str>,
    /// The most messages to move: 1 to 1000.
    pub max: u64,
    /// For each partition, the offset below which messages move.
    pub before: &'a [u64],
    /// Where the search goes on. It is empty at first.
    pub from: Vec<u64>,
}
