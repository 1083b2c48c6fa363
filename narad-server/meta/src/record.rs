//! Encodes a topic as JSON with a layout number, so that later versions can read earlier layouts.

use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::PartitionHistory,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{ChildLink, LocalPlace, MetaError, Move, ParentLink, Table, Topic, TopicSettings, reads};

/// The layout that this program writes, and the newest one it reads. Earlier layouts only lack fields. Raise it with a
/// field that an earlier release must not overlook.
const LAYOUT: u32 = 7;

#[derive(Serialize, Deserialize)]
struct Stored {
    layout: u32,
    id: String,
    #[serde(flatten)]
    settings: TopicSettings,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_codecs: Vec<Value>,
    #[serde(default, skip_serializing_if = "is_zero")]
    schema_version: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    record_version: u32,
    created_at_ms: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    adoption: u32,
    /// Missing in records that predate users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    children: Vec<StoredLink>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parent: Option<StoredLink>,
    /// Missing in records that predate histories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<Vec<StoredHistory>>,
    #[serde(default, skip_serializing_if = "is_zero")]
    adopted: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    places: Vec<u32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    moved: Vec<(PartitionId, u32)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    times_moved: Vec<(PartitionId, u32)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    moves: Vec<Move>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<(u32, LocalPlace)>,
    #[serde(default, skip_serializing_if = "is_zero")]
    default_group: bool,
    #[serde(default, skip_serializing_if = "is_zero")]
    table: Table,
    version: u64,
}

/// The stored history of a partition.
#[derive(Serialize, Deserialize)]
struct StoredHistory {
    #[serde(default, skip_serializing_if = "is_zero")]
    start: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

/// Returns true for zero. Takes a reference because serde passes one.
pub(crate) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// A link, as stored in the record of the other topic.
#[derive(Serialize, Deserialize)]
struct StoredLink {
    name: String,
    id: String,
    epoch: u64,
    delay_ms: u64,
    /// Only in the record of a child.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    offsets: Vec<u64>,
}

#[derive(Deserialize)]
struct Layout {
    layout: u32,
}

/// Decodes `bytes` if their layout is at most `newest`. Otherwise returns what is wrong.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8], newest: u32) -> Result<T, String> {
    reads::count(1);
    let Layout { layout } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if layout > newest {
        return Err(format!("its layout is {layout}, and this program knows those up to {newest}"));
    }
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}

/// Encodes `topic`. Its name is the key and is not included.
pub(super) fn encode(topic: &Topic) -> Result<Vec<u8>, MetaError> {
    let stored = Stored {
        layout: LAYOUT,
        id: topic.id.to_string(),
        settings: topic.settings.clone(),
        former_codecs: topic.former_codecs.clone(),
        schema_version: topic.schema_version,
        record_version: topic.record_version,
        created_at_ms: topic.created_at_ms,
        adoption: topic.adoption,
        owner: topic.owner.as_deref().map(str::to_owned),
        children: topic.children.iter().map(StoredLink::of_child).collect(),
        parent: topic.parent.as_ref().map(StoredLink::of_parent),
        history: topic.history.as_deref().map(|known| known.iter().map(StoredHistory::of).collect()),
        adopted: topic.is_adopted,
        places: topic.places.to_vec(),
        moved: topic.moved.iter().map(|(&partition, &shard)| (partition, shard)).collect(),
        times_moved: topic.times_moved.iter().map(|(&partition, &times)| (partition, times)).collect(),
        moves: topic.moves.clone(),
        nodes: topic.nodes.clone().into_iter().collect(),
        default_group: topic.has_default_group,
        table: Table::clone(&topic.table),
        version: topic.version,
    };
    serde_json::to_vec(&stored).map_err(|error| unreadable(&topic.name, error.to_string()))
}

/// Decodes the topic `name`.
pub(super) fn decode(name: &str, bytes: &[u8]) -> Result<Topic, MetaError> {
    let stored: Stored = read(bytes, LAYOUT).map_err(|reason| unreadable(name, reason))?;
    let id = incarnation(name, &stored.id)?;
    let child = |link: StoredLink| link.into_child(name);
    Ok(Topic {
        name: name.into(),
        id,
        settings: stored.settings,
        former_codecs: stored.former_codecs,
        schema_version: stored.schema_version,
        record_version: stored.record_version,
        created_at_ms: stored.created_at_ms,
        adoption: stored.adoption,
        owner: stored.owner.map(Into::into),
        children: stored.children.into_iter().map(child).collect::<Result<_, _>>()?,
        parent: stored.parent.map(|link| link.into_parent(name)).transpose()?,
        history: stored.history.map(|known| known.iter().map(|one| one.read(name)).collect()).transpose()?,
        is_adopted: stored.adopted,
        places: stored.places.into(),
        moved: std::sync::Arc::new(stored.moved.into_iter().collect()),
        times_moved: std::sync::Arc::new(stored.times_moved.into_iter().collect()),
        moves: stored.moves,
        nodes: stored.nodes.into_iter().collect(),
        has_default_group: stored.default_group,
        table: stored.table,
        version: stored.version,
    })
}

impl StoredLink {
    fn of_child(link: &ChildLink) -> Self {
        let ChildLink { name, id, epoch, delay_ms } = link;
        let (name, id) = (name.to_string(), id.to_string());
        Self { name, id, epoch: *epoch, delay_ms: *delay_ms, offsets: Vec::new() }
    }

    fn of_parent(link: &ParentLink) -> Self {
        let ParentLink { name, id, epoch, delay_ms, offsets } = link;
        let (name, id) = (name.to_string(), id.to_string());
        let offsets = offsets.iter().map(|offset| offset.get()).collect();
        Self { name, id, epoch: *epoch, delay_ms: *delay_ms, offsets }
    }

    fn into_child(self, of: &str) -> Result<ChildLink, MetaError> {
        let Self { name, id, epoch, delay_ms, .. } = self;
        Ok(ChildLink { name: name.into(), id: incarnation(of, &id)?, epoch, delay_ms })
    }

    fn into_parent(self, of: &str) -> Result<ParentLink, MetaError> {
        let Self { name, id, epoch, delay_ms, offsets } = self;
        let offsets = offsets.into_iter().map(|value| offset(of, value)).collect::<Result<_, _>>()?;
        Ok(ParentLink { name: name.into(), id: incarnation(of, &id)?, epoch, delay_ms, offsets })
    }
}

impl StoredHistory {
    fn of(known: &PartitionHistory) -> Self {
        Self { start: known.start.get(), limit: known.limit.map(Offset::get) }
    }

    fn read(&self, of: &str) -> Result<PartitionHistory, MetaError> {
        let limit = self.limit.map(|limit| offset(of, limit)).transpose()?;
        Ok(PartitionHistory { start: offset(of, self.start)?, limit })
    }
}

fn offset(of: &str, value: u64) -> Result<Offset, MetaError> {
    Offset::new(value).ok_or_else(|| unreadable(of, format!("{value} is no offset")))
}

fn incarnation(of: &str, text: &str) -> Result<Incarnation, MetaError> {
    text.parse().map_err(|_| unreadable(of, format!("the id {text:?} is not 16 hex digits")))
}

fn unreadable(name: &str, reason: String) -> MetaError {
    MetaError::Unreadable { name: name.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::{super::TopicName, *};

    #[test]
    fn cp_47_a_release_without_compaction_refuses_a_topic_with_a_policy() {
        let mut topic =
            Topic::new(TopicName::new("t").unwrap(), Incarnation::new(7), TopicSettings::default(), 0);
        let policy = Value::from("latest");
        topic.table =
            crate::TableChange::default().set_compaction(Some(&policy)).applied_to(&topic.table).unwrap();

        let bytes = encode(&topic).unwrap();

        assert_eq!(decode("t", &bytes).unwrap().compaction(), Some(policy));
        assert!(read::<Layout>(&bytes, 6).is_err());
    }

    #[test]
    fn a_record_reads_back_and_a_later_layout_is_refused() {
        let mut topic =
            Topic::new(TopicName::new("t").unwrap(), Incarnation::new(7), TopicSettings::default(), 5);
        topic.settings.retention_ms = 3_600_000;
        topic.owner = Some("alice".into());
        let before_links = encode(&topic).unwrap();
        assert!(!String::from_utf8(before_links.clone()).unwrap().contains("parent"));
        assert_eq!(decode("t", &before_links).unwrap(), topic);
        let (name, id, epoch, delay_ms) = ("other".into(), Incarnation::new(8), 9, 10);
        let offsets = [Offset::ZERO, 5u32.into()].into();
        topic.children.push(ChildLink { name: "c".into(), id, epoch, delay_ms });
        topic.parent = Some(ParentLink { name, id, epoch, delay_ms, offsets });
        let lost = PartitionHistory { start: 7u32.into(), limit: Some(9u32.into()) };
        topic.history = Some([PartitionHistory::default(), lost].into());
        let bytes = encode(&topic).unwrap();
        assert_eq!(decode("t", &bytes).unwrap(), topic);
        let mut with_schema = topic.clone();
        with_schema.schema_version = 3;
        let stored = encode(&with_schema).unwrap();
        assert_eq!(decode("t", &stored).unwrap(), with_schema);
        let mut with_plugins = topic.clone();
        with_plugins.settings.retention = Some("size".into());
        with_plugins.settings.codec = Some(serde_json::json!({ "name": "zstd", "level": 3 }));
        with_plugins.former_codecs = vec!["none".into()];
        let stored = encode(&with_plugins).unwrap();
        assert_eq!(decode("t", &stored).unwrap(), with_plugins);
        let spread = Topic { places: [2, 0].into(), has_default_group: true, ..topic };
        let stored = encode(&spread).unwrap();
        assert_eq!(decode("t", &stored).unwrap(), spread);
        let later = String::from_utf8(bytes).unwrap().replace("\"layout\":7", "\"layout\":8");
        assert!(matches!(decode("t", later.as_bytes()), Err(MetaError::Unreadable { .. })));
    }

    #[test]
    fn the_settings_are_stored_beside_the_other_fields() {
        let stored = serde_json::json!({
            "layout": 7, "id": "0000000000000007", "partitions": 2000, "retention_ms": 0, "retention": "consumed",
            "codec": { "name": "zstd" }, "visibility_timeout_ms": 1, "max_in_flight_per_partition": 2,
            "max_acked_ahead_per_partition": 3, "created_at_ms": 5, "version": 9
        });
        let topic = decode("t", stored.to_string().as_bytes()).unwrap();
        assert_eq!((topic.settings.partitions, topic.settings.max_acked_ahead_per_partition), (2000, 3));
        assert_eq!(serde_json::from_slice::<Value>(&encode(&topic).unwrap()).unwrap(), stored);
    }

    #[test]
    fn a_record_from_before_a_setting_existed_has_its_default() {
        let old = r#"{"layout":1,"id":"0000000000000007","partitions":6,"created_at_ms":5,"version":1}"#;
        let expected = TopicSettings { partitions: 6, ..TopicSettings::default() };
        assert_eq!(decode("t", old.as_bytes()).unwrap().settings, expected);
    }
}
