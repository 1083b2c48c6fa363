//! Topics and users as `/v1` represents them. Unknown fields of newer servers are kept and included in JSON output.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value, value::RawValue};

/// The versions of a topic's schema.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Schemas {
    /// The topic.
    pub(crate) topic: String,
    /// The current version; 0 if there is none.
    pub(crate) version: u32,
    /// All versions, the oldest first.
    pub(crate) versions: Vec<SchemaVersion>,
}

/// A version of a topic's schema.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SchemaVersion {
    /// Its number.
    pub(crate) version: u32,
    /// The schema as it was written.
    pub(crate) schema: Box<RawValue>,
}

/// A backup.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Backup {
    pub(crate) id: String,
    /// The directory or URL.
    pub(crate) to: String,
    /// `running`, `done` or `failed`.
    pub(crate) state: String,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    pub(crate) took_ms: u64,
    /// The number of topics, once it is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topics: Option<u64>,
    /// Links and other entries that are not in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) left_out: Option<u64>,
    pub(crate) files: u64,
    pub(crate) total_bytes: u64,
    pub(crate) linked_bytes: u64,
    pub(crate) copied_bytes: u64,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The restore of a topic.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Restore {
    pub(crate) id: String,
    pub(crate) topic: String,
    /// `running`, `done` or `failed`.
    pub(crate) state: String,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// The segments that were damaged in the backup, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) damaged: Option<Vec<String>>,
}

/// A topic.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Topic {
    /// Its name.
    pub(crate) name: String,
    /// Distinguishes this topic from earlier and later ones with the same name.
    pub(crate) id: String,
    /// The number of partitions.
    pub(crate) partitions: u32,
    /// How long messages are kept; 0 means for ever.
    pub(crate) retention_ms: u64,
    /// How long a lease lasts.
    pub(crate) visibility_timeout_ms: u64,
    /// The creation time in Unix seconds.
    pub(crate) created_at: Number,
    /// Statistics of the partitions, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) partition_stats: Vec<PartitionStats>,
    /// The current schema. It stays text, because it may nest deeper than the JSON parser allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schema: Option<Box<RawValue>>,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The statistics of a partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PartitionStats {
    /// The partition's number.
    pub(crate) index: u32,
    /// The number of segment files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) segments: Option<u64>,
    /// The oldest offset that is still stored.
    #[serde(default)]
    pub(crate) oldest_offset: Option<u64>,
    /// The offset of the next record.
    #[serde(default)]
    pub(crate) next_offset: Option<u64>,
    /// The end of the readable offsets, exclusive.
    #[serde(default)]
    pub(crate) high_watermark: Option<u64>,
    /// The oldest offset that is not acked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) consumer_offset: Option<u64>,
    /// The number of messages from `consumer_offset` to the high watermark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lag_messages: Option<u64>,
    /// The size of all segment files in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) size_bytes: Option<u64>,
    /// The partition's condition.
    #[serde(default)]
    pub(crate) status: Option<String>,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// A page of topics.
#[derive(Debug, Deserialize)]
pub(crate) struct TopicPage {
    /// The topics in name order.
    pub(crate) topics: Vec<Topic>,
    /// The token for the next page; empty on the last one.
    #[serde(default)]
    pub(crate) next_page_token: String,
}

/// The topic to attach as a child.
#[derive(Debug, Serialize)]
pub(crate) struct Attach {
    /// The topic.
    pub(crate) child: String,
    /// How old a message must be before it is copied.
    pub(crate) delay_ms: u64,
}

/// The children of a topic.
#[derive(Debug, Deserialize)]
pub(crate) struct Children {
    /// The children in name order.
    pub(crate) children: Vec<Child>,
}

/// A child of a topic.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Child {
    /// Its name.
    pub(crate) name: String,
    /// How old a message must be before it is copied.
    pub(crate) delay_ms: u64,
    /// The number of messages that the child has not received yet.
    pub(crate) lag_messages: u64,
    /// True if that number covers all partitions.
    pub(crate) lag_complete: bool,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The consumer groups of a topic.
#[derive(Debug, Deserialize)]
pub(crate) struct Groups {
    /// The groups in name order.
    pub(crate) groups: Vec<Group>,
}

/// A consumer group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    /// Its name.
    pub(crate) name: String,
    /// The requested start position: a keyword, or a time in Unix milliseconds.
    pub(crate) start: Value,
    /// The number of messages from the oldest that is not acked to the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lag_messages: Option<u64>,
    /// When it was last used, in Unix seconds.
    pub(crate) last_active_at: Number,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The directories that belong to no topic.
#[derive(Debug, Deserialize)]
pub(crate) struct Directories {
    /// The directories in name order.
    pub(crate) directories: Vec<Directory>,
}

/// A directory that belongs to no topic.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Directory {
    /// Its name.
    pub(crate) directory: String,
    /// The name of the topic that it belonged to.
    pub(crate) topic: String,
    /// The incarnation of that topic, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// The number of partitions in the directory.
    pub(crate) partitions: u32,
    /// True if the server has quarantined it.
    pub(crate) quarantined: bool,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// A user.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct User {
    /// Its name.
    pub(crate) username: String,
    /// True for the first user, which may do everything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) root: bool,
    /// What the user may do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) grants: Vec<Grant>,
    /// All other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// An API token.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Token {
    /// Identifies the token among its user's tokens.
    pub(crate) id: String,
    /// The token itself. It is returned only when the token is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// What the token is for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) description: String,
    /// In Unix milliseconds.
    pub(crate) created_at_ms: i64,
    /// In Unix milliseconds; `None` if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires_at_ms: Option<i64>,
}

/// Allows one action on some topics.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The allowed action.
    pub(crate) action: String,
    /// The topics: names, or prefixes that end in `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) patterns: Vec<String>,
}

/// A broker's readiness.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Readiness {
    /// `ready`.
    pub(crate) status: String,
    /// What does not work, with reasons.
    #[serde(default)]
    pub(crate) degraded: Vec<String>,
}

/// The nodes of a cluster.
#[derive(Debug, Deserialize)]
pub(crate) struct Members {
    /// The living nodes.
    pub(crate) members: Vec<Member>,
}

/// A node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Member {
    /// Where clients reach it.
    pub(crate) addr: String,
    /// True if it has the metastore.
    pub(crate) leader: bool,
    /// True if it takes no shards.
    pub(crate) draining: bool,
    /// How many shards it owns.
    pub(crate) owned_shards: u32,
    /// How many partitions it serves.
    pub(crate) owned_partitions: u64,
    /// How many of them lie only on its disk.
    pub(crate) local_partitions: u64,
    /// How many local partitions it had, and no living node has.
    pub(crate) away_partitions: u64,
    /// Why a drain cannot move its local partitions.
    pub(crate) decommission_blocked: Vec<super::cluster::Reason>,
    /// `alive` or `dead`.
    pub(crate) status: String,
    /// Its name.
    pub(crate) id: String,
    /// Its version of narad, if it reports one.
    #[serde(default)]
    pub(crate) version: Option<String>,
}

/// An access key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AccessKey {
    pub(crate) access_key_id: String,
    /// Only when the key is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret_access_key: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) description: String,
    pub(crate) created_at_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires_at_ms: Option<i64>,
}
