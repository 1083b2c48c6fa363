//! The settings of a topic that Kafka's clients know, with their defaults and the values that they take.

use super::entry::{Kind, invalid};
use crate::fault::Result;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const TOMBSTONE_LIFE: &str = "delete.retention.ms";
pub(super) const MIN_LAG: &str = "min.compaction.lag.ms";
pub(super) const MAX_LAG: &str = "max.compaction.lag.ms";
pub(super) const MAX_BYTES: &str = "max.message.bytes";
pub(super) const COMPRESSION: &str = "compression.type";
pub(super) const TIME_TYPE: &str = "message.timestamp.type";
pub(super) const MAX_AHEAD: &str = "message.timestamp.after.max.ms";
pub(super) const MAX_BEHIND: &str = "message.timestamp.before.max.ms";
pub(super) const LOG_APPEND_TIME: &str = "LogAppendTime";
/// Kafka 4 has dropped these. They are shown only if they were set.
pub(super) const OF_KAFKA_3: [&str; 3] =
    ["message.downconversion.enable", "message.format.version", "message.timestamp.difference.max.ms"];
/// Stands before the name of a setting in a topic's table.
pub(super) const IN_TABLE: &str = "kafka.";

/// The longest value, in bytes.
const MAX_VALUE_BYTES: usize = 64;
/// The longest list of replicas, in bytes.
const MAX_REPLICAS_BYTES: usize = 16 << 10;
const LONG_MAX: &str = "9223372036854775807";

pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: Kind,
    takes: Takes,
}

enum Takes {
    AtLeast(i64),
    Between(i64, i64),
    Ratio,
    Boolean,
    Text,
    /// One of these words, or for a list any number of them.
    Words(&'static [&'static str]),
    /// `*`, or a list of `PARTITION:BROKER`.
    Replicas,
}

const fn key(name: &'static str, default: &'static str, kind: Kind, takes: Takes) -> Key {
    Key { name, default, kind, takes }
}

pub(super) static KEYS: &[Key] = &[
    key(CLEANUP_POLICY, "delete", Kind::List, Takes::Words(&["delete", "compact"])),
    // The broker's configuration has the real default.
    key(RETENTION_MS, "-1", Kind::Long, Takes::AtLeast(-1)),
    key(RETENTION_BYTES, "-1", Kind::Long, Takes::AtLeast(i64::MIN)),
    key(TOMBSTONE_LIFE, "86400000", Kind::Long, Takes::AtLeast(0)),
    key(MIN_LAG, "0", Kind::Long, Takes::AtLeast(0)),
    key(MAX_LAG, "604800000", Kind::Long, Takes::AtLeast(1)),
    key(MAX_BYTES, "1048588", Kind::Int, Takes::AtLeast(0)),
    key(MAX_AHEAD, "3600000", Kind::Long, Takes::AtLeast(0)),
    key(MAX_BEHIND, LONG_MAX, Kind::Long, Takes::AtLeast(0)),
    key(TIME_TYPE, "CreateTime", Kind::String, Takes::Words(&["CreateTime", LOG_APPEND_TIME])),
    // These are kept. Only `compression.type` has an effect, on Fetch.
    key("compression.gzip.level", "-1", Kind::Int, Takes::Between(-1, 9)),
    key("compression.lz4.level", "9", Kind::Int, Takes::Between(1, 17)),
    key(
        COMPRESSION,
        "producer",
        Kind::String,
        Takes::Words(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    ),
    key("compression.zstd.level", "3", Kind::Int, Takes::Between(-131_072, 22)),
    key("errors.deadletterqueue.group.enable", "false", Kind::Boolean, Takes::Boolean),
    key("file.delete.delay.ms", "60000", Kind::Long, Takes::AtLeast(0)),
    key("flush.messages", LONG_MAX, Kind::Long, Takes::AtLeast(1)),
    key("flush.ms", LONG_MAX, Kind::Long, Takes::AtLeast(0)),
    key("follower.replication.throttled.replicas", "", Kind::List, Takes::Replicas),
    key("index.interval.bytes", "4096", Kind::Int, Takes::AtLeast(0)),
    key("leader.replication.throttled.replicas", "", Kind::List, Takes::Replicas),
    key("local.retention.bytes", "-2", Kind::Long, Takes::AtLeast(-2)),
    key("local.retention.ms", "-2", Kind::Long, Takes::AtLeast(-2)),
    key("max.decompressed.message.bytes", "2147483639", Kind::Int, Takes::Between(1, 2_147_483_639)),
    key("min.cleanable.dirty.ratio", "0.5", Kind::Double, Takes::Ratio),
    key("min.insync.replicas", "1", Kind::Int, Takes::AtLeast(1)),
    key("preallocate", "false", Kind::Boolean, Takes::Boolean),
    key("remote.copy.lag.bytes", "-1", Kind::Long, Takes::AtLeast(-1)),
    key("remote.copy.lag.ms", "0", Kind::Long, Takes::AtLeast(-1)),
    key("remote.log.copy.disable", "false", Kind::Boolean, Takes::Boolean),
    key("remote.log.delete.on.disable", "false", Kind::Boolean, Takes::Boolean),
    key("remote.storage.enable", "false", Kind::Boolean, Takes::Boolean),
    key("segment.bytes", "1073741824", Kind::Int, Takes::AtLeast(14)),
    key("segment.index.bytes", "10485760", Kind::Int, Takes::AtLeast(4)),
    key("segment.jitter.ms", "0", Kind::Long, Takes::AtLeast(0)),
    key("segment.ms", "604800000", Kind::Long, Takes::AtLeast(1)),
    key("unclean.leader.election.enable", "false", Kind::Boolean, Takes::Boolean),
    key(OF_KAFKA_3[0], "true", Kind::Boolean, Takes::Boolean),
    key(OF_KAFKA_3[1], "3.0-IV1", Kind::String, Takes::Text),
    key(OF_KAFKA_3[2], LONG_MAX, Kind::Long, Takes::AtLeast(0)),
];

/// Returns the setting called `name`.
pub(super) fn find(name: &str) -> Result<&'static Key> {
    KEYS.iter()
        .find(|key| key.name == name)
        .ok_or_else(|| invalid(name, "Narad's topics have no such setting"))
}

/// Returns the elements of a value of the kind `List`.
pub(super) fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|element| !element.is_empty())
}

impl Key {
    /// Returns the key under which a topic's table has the value as it was set.
    pub(super) fn in_table(&self) -> String {
        [IN_TABLE, self.name].concat()
    }

    pub(super) fn check(&self, value: &str) -> Result<()> {
        let between = |least: i64, most: i64| {
            let is_valid = value.parse().is_ok_and(|number: i64| (least..=most).contains(&number));
            (is_valid, format!("a number from {least} to {most}"))
        };
        let (is_valid, takes) = match self.takes {
            Takes::AtLeast(least) if self.kind == Kind::Int => between(least, i32::MAX.into()),
            Takes::AtLeast(least) => between(least, i64::MAX),
            Takes::Between(least, most) => between(least, most),
            Takes::Boolean => {
                (value.to_ascii_lowercase().parse::<bool>().is_ok(), "true or false".to_owned())
            }
            Takes::Text => (true, format!("up to {MAX_VALUE_BYTES} bytes")),
            Takes::Ratio => {
                (value.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio)), "0 to 1".to_owned())
            }
            Takes::Words(words) if self.kind == Kind::List => (
                elements(value).all(|word| words.contains(&word)),
                format!("{}, both or none", words.join(", ")),
            ),
            Takes::Words(words) => (words.contains(&value), format!("one of {}", words.join(", "))),
            Takes::Replicas => {
                let is_number = |text: &str| text.parse::<u32>().is_ok();
                let is_replica = |one: &str| {
                    one.split_once(':')
                        .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
                };
                let takes = format!("* or up to {MAX_REPLICAS_BYTES} bytes of PARTITION:BROKER");
                (value == "*" || elements(value).all(is_replica), takes)
            }
        };
        let longest =
            if matches!(self.takes, Takes::Replicas) { MAX_REPLICAS_BYTES } else { MAX_VALUE_BYTES };
        if is_valid && value.len() <= longest {
            return Ok(());
        }
        Err(invalid(self.name, format!("Narad takes {takes}, not \"{value}\"")))
    }
}
