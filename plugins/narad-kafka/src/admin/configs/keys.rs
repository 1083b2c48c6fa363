//! The settings of a topic that Kafka's clients know, with their defaults and the values that they take.

use super::entry::{Kind, invalid};
use crate::fault::Result;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const TOMBSTONE_LIFE: &str = "delete.retention.ms";
pub(super) const MIN_LAG: &str = "min.compaction.lag.ms";
pub(super) const MAX_LAG: &str = "max.compaction.lag.ms";

/// The longest value, in bytes.
const MAX_VALUE_BYTES: usize = 64;
const LONG_MAX: &str = "9223372036854775807";

pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: Kind,
    takes: Takes,
}

enum Takes {
    AtLeast(i64),
    Ratio,
    /// One of these words, or for a list several.
    Words(&'static [&'static str]),
    /// Narad cannot behave in another way.
    OnlyDefault,
}

const fn key(name: &'static str, default: &'static str, kind: Kind, takes: Takes) -> Key {
    Key { name, default, kind, takes }
}

pub(super) static KEYS: &[Key] = &[
    key(CLEANUP_POLICY, "delete", Kind::List, Takes::Words(&["delete", "compact"])),
    // The broker's configuration has the real default.
    key(RETENTION_MS, "-1", Kind::Long, Takes::AtLeast(-1)),
    key(RETENTION_BYTES, "-1", Kind::Long, Takes::AtLeast(-1)),
    key(TOMBSTONE_LIFE, "86400000", Kind::Long, Takes::AtLeast(0)),
    key(MIN_LAG, "0", Kind::Long, Takes::AtLeast(0)),
    key(MAX_LAG, "604800000", Kind::Long, Takes::AtLeast(1)),
    // These are kept, and have no effect.
    key(
        "compression.type",
        "producer",
        Kind::String,
        Takes::Words(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    ),
    key("min.cleanable.dirty.ratio", "0.5", Kind::Double, Takes::Ratio),
    key("min.insync.replicas", "1", Kind::Int, Takes::AtLeast(1)),
    key("segment.bytes", "1073741824", Kind::Int, Takes::AtLeast(14)),
    key("segment.ms", "604800000", Kind::Long, Takes::AtLeast(1)),
    // These are only shown.
    key("max.message.bytes", "1048588", Kind::Int, Takes::OnlyDefault),
    key("message.timestamp.after.max.ms", LONG_MAX, Kind::Long, Takes::OnlyDefault),
    key("message.timestamp.before.max.ms", LONG_MAX, Kind::Long, Takes::OnlyDefault),
    key("message.timestamp.type", "CreateTime", Kind::String, Takes::OnlyDefault),
    key("remote.storage.enable", "false", Kind::Boolean, Takes::OnlyDefault),
    key("unclean.leader.election.enable", "false", Kind::Boolean, Takes::OnlyDefault),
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
        format!("kafka.{}", self.name)
    }

    pub(super) fn check(&self, value: &str) -> Result<()> {
        let (is_valid, takes) = match self.takes {
            Takes::AtLeast(least) => {
                let most = if self.kind == Kind::Int { i32::MAX.into() } else { i64::MAX };
                let is_valid = value.parse().is_ok_and(|number: i64| (least..=most).contains(&number));
                (is_valid, format!("a number from {least} to {most}"))
            }
            Takes::Ratio => {
                (value.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio)), "0 to 1".to_owned())
            }
            Takes::Words(words) if self.kind == Kind::List => {
                let is_valid =
                    elements(value).next().is_some() && elements(value).all(|word| words.contains(&word));
                (is_valid, format!("{} or both", words.join(", ")))
            }
            Takes::Words(words) => (words.contains(&value), format!("one of {}", words.join(", "))),
            Takes::OnlyDefault => {
                (value.eq_ignore_ascii_case(self.default), format!("only {}", self.default))
            }
        };
        if is_valid && value.len() <= MAX_VALUE_BYTES {
            return Ok(());
        }
        Err(invalid(self.name, format!("Narad takes {takes}, not \"{value}\"")))
    }
}
