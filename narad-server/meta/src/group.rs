//! Consumer groups of topics, and their records.

use std::sync::Arc;

use narad_core::{format::Offset, identity::Incarnation};
use redb::{ReadTransaction, ReadableTable, Table};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    MetaError,
    failure::Failure,
    names::is_name,
    reads,
    tables::{GROUPS, open_if_there},
    writing::Writing,
};

/// The maximum number of groups per topic.
pub const MAX_GROUPS: usize = 1000;
/// The maximum length of a group's name, in characters.
const MAX_NAME: usize = 64;

/// The first message that a new group gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GroupStart {
    /// The oldest one that is kept.
    Earliest,
    /// The first one after the creation.
    #[default]
    Latest,
    /// The first one that was committed at or after this time, in Unix milliseconds.
    #[serde(untagged)]
    At(#[schemars(range(min = 0))] i64),
}

/// A consumer group of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The topic.
    pub topic: Incarnation,
    /// The group's name.
    pub name: Arc<str>,
    /// Distinguishes it from every earlier and later group. The store sets it if it is 0.
    pub id: u64,
    /// The requested start position.
    pub start: GroupStart,
    /// The start offset in each partition. In partitions beyond the list, the group starts at the first message.
    pub offsets: Arc<[Offset]>,
    /// When it was last used, in Unix milliseconds. Not exact.
    pub last_active_ms: i64,
    /// True if it was not used for long. It then holds no retention, but keeps its position for its next use.
    #[serde(default)]
    pub is_expired: bool,
}

/// Returns true if `text` is a valid group name: 1 to 64 of `A-Z a-z 0-9 . _ -`, but not `.` or `..`.
pub fn is_group_name(text: &str) -> bool {
    is_name(text, MAX_NAME)
}

/// The stored part of a group. Its topic and its name are the key.
#[derive(Serialize, Deserialize)]
struct Stored {
    id: u64,
    start: GroupStart,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    offsets: Vec<u64>,
    last_active_ms: i64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    expired: bool,
}

fn encode(group: &Group) -> Result<Vec<u8>, Failure> {
    let offsets = group.offsets.iter().map(|offset| offset.get()).collect();
    let stored = Stored {
        id: group.id,
        start: group.start,
        offsets,
        last_active_ms: group.last_active_ms,
        expired: group.is_expired,
    };
    serde_json::to_vec(&stored).map_err(|error| unreadable(&group.name, error.to_string()))
}

fn decode(topic: &str, name: &str, bytes: &[u8]) -> Result<Group, Failure> {
    reads::count(1);
    let stored: Stored =
        serde_json::from_slice(bytes).map_err(|error| unreadable(name, error.to_string()))?;
    Ok(Group {
        topic: topic.parse().map_err(|_| unreadable(name, format!("{topic:?} is not 16 hex digits")))?,
        name: name.into(),
        id: stored.id,
        start: stored.start,
        offsets: stored
            .offsets
            .into_iter()
            .map(|offset| Offset::new(offset).unwrap_or(Offset::MAX))
            .collect(),
        last_active_ms: stored.last_active_ms,
        is_expired: stored.expired,
    })
}

fn unreadable(name: &str, reason: String) -> Failure {
    Failure::Refused(MetaError::Unreadable { name: format!("(group {name})"), reason })
}

/// Adds a group to the topic called `topic`. Returns the existing one if the topic has a group of this name.
pub(super) fn create(transaction: &Writing<'_>, topic: &str, mut group: Group) -> Result<Group, Failure> {
    transaction.topics()?.expect(topic, group.topic)?;
    let mut groups = transaction.groups_of(group.topic)?;
    let id = group.topic.to_string();
    if let Some(existing) = groups.get((id.as_str(), &*group.name))? {
        return decode(&id, &group.name, existing.value());
    }
    let (mut count, mut highest) = (0, 0);
    for entry in groups.range(all_of(&id))? {
        let (key, stored) = entry?;
        highest = highest.max(decode(&id, key.value().1, stored.value())?.id);
        count += 1;
    }
    if count >= MAX_GROUPS {
        return Err(Failure::Refused(MetaError::TooManyGroups { topic: topic.to_owned() }));
    }
    if group.id == 0 {
        // A restored group can have a higher id than this store would give.
        group.id = transaction.version().max(highest.saturating_add(1));
    }
    groups.insert((id.as_str(), &*group.name), encode(&group)?.as_slice())?;
    Ok(group)
}

/// Returns all groups of all topics.
pub(super) fn all(transaction: &ReadTransaction) -> Result<Vec<Group>, Failure> {
    let Some(groups) = open_if_there(transaction, GROUPS)? else { return Ok(Vec::new()) };
    let groups = groups.iter()?.map(|entry| {
        let (key, stored) = entry?;
        let (topic, name) = key.value();
        decode(topic, name, stored.value())
    });
    groups.collect()
}

/// Returns the groups of one topic.
pub(super) fn of_topic(transaction: &ReadTransaction, topic: Incarnation) -> Result<Vec<Group>, Failure> {
    let Some(groups) = open_if_there(transaction, GROUPS)? else { return Ok(Vec::new()) };
    let id = topic.to_string();
    let groups = groups.range(all_of(&id))?.map(|entry| {
        let (key, stored) = entry?;
        decode(&id, key.value().1, stored.value())
    });
    groups.collect()
}

/// Stores when the groups were last used, and whether they have expired. Skips groups that no longer exist.
pub(super) fn touch(transaction: &Writing<'_>, used: &[Group]) -> Result<(), Failure> {
    for group in used {
        let mut groups = transaction.groups_of(group.topic)?;
        if is_there(&groups, group)? {
            groups.insert((&*group.topic.to_string(), &*group.name), encode(group)?.as_slice())?;
        }
    }
    Ok(())
}

/// Returns false if the group was deleted, even if a newer group has the same name.
fn is_there(groups: &Table<'_, (&str, &str), &[u8]>, group: &Group) -> Result<bool, Failure> {
    let id = group.topic.to_string();
    let stored = groups.get((id.as_str(), &*group.name))?;
    let stored = stored.map(|stored| decode(&id, &group.name, stored.value())).transpose()?;
    Ok(stored.is_some_and(|stored| stored.id == group.id))
}

/// Removes a group. Does nothing if it no longer exists.
pub(super) fn delete(transaction: &Writing<'_>, group: &Group) -> Result<(), Failure> {
    let mut groups = transaction.groups_of(group.topic)?;
    if is_there(&groups, group)? {
        groups.remove((&*group.topic.to_string(), &*group.name))?;
    }
    Ok(())
}

/// Removes all groups of a topic.
pub(super) fn remove_all(transaction: &Writing<'_>, topic: Incarnation) -> Result<(), Failure> {
    transaction.groups_of(topic)?.retain_in(all_of(&topic.to_string()), |_, _| false)?;
    Ok(())
}

/// No name sorts after this one.
const LAST: &str = "\u{7f}";

fn all_of(topic: &str) -> std::ops::RangeInclusive<(&str, &str)> {
    (topic, "")..=(topic, LAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_or_a_time() {
        for (start, json) in [
            (GroupStart::Earliest, "\"earliest\""),
            (GroupStart::Latest, "\"latest\""),
            (GroupStart::At(5), "5"),
        ] {
            assert_eq!(serde_json::to_string(&start).unwrap(), json);
            assert_eq!(serde_json::from_str::<GroupStart>(json).unwrap(), start);
        }
        assert!(serde_json::from_str::<GroupStart>("\"last\"").is_err());
    }

    #[test]
    fn ms_20_names_have_64_harmless_characters() {
        for name in ["a", "A.b_c-9", "...", &"x".repeat(64)] {
            assert!(is_group_name(name), "{name}");
        }
        for name in ["", ".", "..", "a b", "a/b", "ä", &"x".repeat(65)] {
            assert!(!is_group_name(name), "{name}");
        }
    }
}
