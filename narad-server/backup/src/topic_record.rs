//! A topic's metadata in its directory, for an adoption. A broker keeps the topic's own record there, and a restore
//! writes another with what the backup has.

use std::{collections::BTreeMap, io, path::Path, sync::Arc};

use narad_core::{
    disk::{Disk, OpenMode},
    format::Offset,
    identity::Incarnation,
    internal::{FileExt, PartitionHistory, if_there},
};
use narad_meta::{Durability, GivenSettings, Group, GroupStart, Table, Topic, TopicSettings, UpTo};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// The file that a restore writes.
const FILE: &str = "restored.json";
/// The file that a broker keeps current, and its next version until that is whole.
const OWN: &str = "topic.json";
const NEXT: &str = "topic.json.new";
/// Begins the last field, which has the checksum of the text before it. Releases up to 388f939d wrote none.
const CHECKSUM: &str = r#","record_sha256":"#;

/// A topic's metadata, without its id and links.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TopicRecord {
    /// Its name in the backup.
    #[serde(default)]
    pub name: String,
    /// Its settings.
    pub settings: TopicSettings,
    /// True if a request has asked for its retention. Only in the topic's own record.
    #[serde(default)]
    pub has_own_retention: bool,
    /// The codec of its broker, if that encrypts and the topic has none of its own. Only in the topic's own record.
    #[serde(default)]
    pub default_codec: Option<Value>,
    /// The codecs that it had before, and that its messages may still need.
    pub former_codecs: Vec<Value>,
    /// The newest version of its records.
    pub record_version: u32,
    /// The current version of its schema.
    pub schema: Option<Arc<str>>,
    /// The name of its owner.
    pub owner: Option<Arc<str>>,
    /// When it was created, in Unix milliseconds.
    #[serde(default)]
    pub created_at_ms: i64,
    /// What front ends keep of their own about it.
    #[serde(default)]
    pub table: Table,
    /// The names of its children. They are not attached again, but have copies of its messages.
    #[serde(default)]
    pub children: Vec<Arc<str>>,
    groups: Vec<GroupRecord>,
    /// The positions of its offset groups, by their coordinated names.
    #[serde(default)]
    pub offset_groups: BTreeMap<String, Table>,
    /// Where the log of each partition begins: above 0 after an accepted loss.
    #[serde(default)]
    starts: Vec<u64>,
    /// The bound of each partition's offsets, if it had messages. Such a partition counts as missing without its files.
    #[serde(default)]
    limits: Vec<Option<u64>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct GroupRecord {
    name: Arc<str>,
    /// The group's positions in the topic's directory are stored under this id.
    id: u64,
    start: GroupStart,
    offsets: Vec<u64>,
    last_active_ms: i64,
    #[serde(default)]
    is_expired: bool,
}

impl TopicRecord {
    /// Creates the record of `topic`, without offset groups. `groups` are those of all topics.
    pub fn new(topic: &Topic, schema: Option<Arc<str>>, groups: &[Group]) -> Self {
        let groups = groups.iter().filter(|group| group.topic == topic.id).map(|group| GroupRecord {
            name: Arc::clone(&group.name),
            id: group.id,
            start: group.start,
            offsets: group.offsets.iter().map(|offset| offset.get()).collect(),
            last_active_ms: group.last_active_ms,
            is_expired: group.is_expired,
        });
        let history = topic.history.as_deref().unwrap_or_default();
        Self {
            name: topic.name.to_string(),
            offset_groups: BTreeMap::new(),
            settings: topic.settings.clone(),
            has_own_retention: false,
            default_codec: None,
            former_codecs: topic.former_codecs.clone(),
            record_version: topic.record_version,
            schema,
            owner: topic.owner.clone(),
            created_at_ms: topic.created_at_ms,
            table: Table::clone(&topic.table),
            children: topic.children.iter().map(|link| Arc::clone(&link.name)).collect(),
            groups: groups.collect(),
            starts: history.iter().map(|one| one.start.get()).collect(),
            limits: history.iter().map(|one| one.limit.map(Offset::get)).collect(),
        }
    }

    /// Fills the settings that `given` omits from this record, with two exceptions. Retention is skipped, because the
    /// messages may be older and must not be deleted at once. The dead-letter topic is skipped, because it may not
    /// exist.
    pub fn complete(&self, mut given: GivenSettings) -> GivenSettings {
        // No `..`, so that a new setting causes a compile error here.
        let TopicSettings {
            partitions,
            codec,
            visibility_timeout_ms,
            max_in_flight_per_partition,
            max_acked_ahead_per_partition,
            durability,
            ordered,
            max_bytes_per_second,
            max_messages_per_second,
            max_bytes,
            retention_ms: _,
            retention: _,
            dead_letter: _,
            max_deliveries: _,
        } = &self.settings;
        let or = |given: Option<_>, own: &u32| given.or_else(|| UpTo::new((*own).into()).ok());
        given.partitions = given.partitions.or_else(|| UpTo::new((*partitions).into()).ok());
        given.codec = given.codec.or_else(|| codec.clone());
        given.visibility_timeout_ms =
            given.visibility_timeout_ms.or_else(|| UpTo::new(*visibility_timeout_ms).ok());
        given.max_in_flight_per_partition =
            or(given.max_in_flight_per_partition, max_in_flight_per_partition);
        given.max_acked_ahead_per_partition =
            or(given.max_acked_ahead_per_partition, max_acked_ahead_per_partition);
        given.durability = given.durability.or(durability.filter(|kind| *kind == Durability::Local));
        given.ordered = given.ordered.or(Some(*ordered));
        for (given, own) in [
            (&mut given.max_bytes_per_second, max_bytes_per_second),
            (&mut given.max_messages_per_second, max_messages_per_second),
            (&mut given.max_bytes, max_bytes),
        ] {
            *given = given.or_else(|| UpTo::new(*own).ok());
        }
        given
    }

    /// Returns the topic's retention as a request gives it, if a request has asked for one that deletes.
    pub fn retention(&self) -> Option<GivenSettings> {
        let retention = self.settings.retention.clone();
        let ms = Some(self.settings.retention_ms).filter(|&ms| ms > 0 && retention.is_none());
        let retention_ms = ms.and_then(|ms| UpTo::new(ms).ok());
        Some(GivenSettings { retention, retention_ms, ..GivenSettings::default() })
            .filter(|given| self.has_own_retention && given.names_retention())
    }

    /// Returns the history of the partitions. Without this, the offsets that an accepted loss has skipped would count as
    /// messages that retention has deleted. Never `None`: a topic that had no messages has an empty history.
    pub fn history(&self) -> Option<Arc<[PartitionHistory]>> {
        let of = |(index, &start): (usize, &u64)| PartitionHistory {
            start: Offset::new(start).unwrap_or_default(),
            limit: self.limits.get(index).copied().flatten().and_then(Offset::new),
        };
        Some(self.starts.iter().enumerate().map(of).collect())
    }

    /// Returns the consumer groups, for the topic `id`.
    pub fn groups(&self, id: Incarnation) -> impl Iterator<Item = Group> {
        self.groups.iter().map(move |group| Group {
            topic: id,
            name: Arc::clone(&group.name),
            id: group.id,
            start: group.start,
            offsets: group.offsets.iter().map(|&at| Offset::new(at).unwrap_or(Offset::MAX)).collect(),
            last_active_ms: group.last_active_ms,
            is_expired: group.is_expired,
        })
    }

    /// Reads the record that a restore has left in a topic's directory, if there is one.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        let damaged = format!("{FILE} is damaged; restore the topic again");
        read_file(disk, &dir.join(FILE))?.map(|bytes| Self::parse(&bytes, damaged)).transpose()
    }

    /// Reads the topic's own record, if there is one.
    ///
    /// # Errors
    /// The file cannot be read. `InvalidData` or `UnexpectedEof` if it is damaged.
    pub fn read_own(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        read_file(disk, &dir.join(OWN))?
            .map(|bytes| Self::parse(&bytes, format!("{OWN} is damaged")))
            .transpose()
    }

    fn parse(bytes: &[u8], damaged: String) -> io::Result<Self> {
        let is_intact = |text: &str| text.rsplit_once(CHECKSUM).is_none_or(|(open, _)| sealed(open) == text);
        if !str::from_utf8(bytes).is_ok_and(is_intact) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, damaged));
        }
        Ok(serde_json::from_slice(bytes)?)
    }

    fn text(&self) -> io::Result<String> {
        let mut open = serde_json::to_string(self)?;
        open.pop();
        Ok(sealed(&open))
    }

    /// Writes the record of a restore durably.
    ///
    /// # Errors
    /// The file exists, or cannot be written.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        create_file(disk, &dir.join(FILE), &self.text()?)?;
        disk.sync_dir(dir)
    }

    /// Durably makes this the topic's own record, unless it is that already. A crash leaves the old one or the new one.
    ///
    /// # Errors
    /// The file cannot be written. The outdated one is then removed, which needs no room.
    pub fn write_own(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let text = self.text()?;
        if read_file(disk, &dir.join(OWN)).is_ok_and(|found| found.as_deref() == Some(text.as_bytes())) {
            return Ok(());
        }
        let next = dir.join(NEXT);
        let replace = || {
            if_there(disk.remove_file(&next))?;
            create_file(disk, &next, &text)?;
            disk.rename(&next, &dir.join(OWN))?;
            disk.sync_dir(dir)
        };
        replace().inspect_err(|_| {
            _ = disk.remove_file(&next);
            _ = Self::remove_own(disk, dir);
        })
    }

    /// Durably removes the topic's own record, if there is one.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_own(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let own = dir.join(OWN);
        if if_there(disk.metadata(&own))?.is_none() {
            return Ok(());
        }
        disk.remove_file(&own)?;
        disk.sync_dir(dir)
    }

    /// Removes the record of a restore after adoption has applied it.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        disk.remove_file(&dir.join(FILE))
    }
}

fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(file) = if_there(disk.open(path, OpenMode::Read))? else { return Ok(None) };
    let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(Some(bytes))
}

fn create_file(disk: &dyn Disk, path: &Path, text: &str) -> io::Result<()> {
    let file = disk.open(path, OpenMode::CreateNew)?;
    file.write_all_at(text.as_bytes(), 0).map_err(|(_, error)| error)?;
    file.sync_data()
}

/// Ends a JSON object that lacks its closing brace with the field of its checksum.
fn sealed(open: &str) -> String {
    format!("{open}{CHECKSUM}\"{}\"}}", hex::encode(Sha256::digest(open)))
}
