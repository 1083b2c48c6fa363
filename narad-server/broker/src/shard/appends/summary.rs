//! The file `producers` beside the segments of a partition. It sums up the marks below an offset. All calls block.
//!
//! It has a first line, a checksum of 16 bytes, and the [`Summary`] as MessagePack. Older releases ignore it.

use std::{io, path::Path};

use narad_core::{
    Error,
    disk::{Disk, OpenMode},
    format::Offset,
    internal::{FileExt, if_there},
    log::Log,
};
use serde::{Deserialize, Serialize};

use super::producers::Producer;
use crate::shard::{anchor::Anchor, repeats::key::digest};

const NAME: &str = "producers";
const UNFINISHED: &str = "producers.tmp";
const FIRST_LINE: &[u8] = b"narad producers 1\n";
/// Several times the size of the largest summary.
const MAX_BYTES: u64 = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The summary covers the records before it.
    pub(super) anchor: Anchor,
    pub(super) producers: Vec<Producer>,
    /// The topic that the producers have written to: see [`topic_of`]. Release 388f939d has not stored it.
    #[serde(default)]
    pub(super) topic: Option<String>,
    /// The marks below this offset were written to another topic, of which this one is a copy.
    #[serde(default)]
    pub(super) inherited: Offset,
}

/// Returns the name and the id of a log's topic. If either changes, producers take it for a new topic and count from 0.
pub(super) fn topic_of(log: &Log) -> String {
    let identity = log.identity();
    format!("{} {}", identity.name, identity.incarnation.map(|id| id.to_string()).unwrap_or_default())
}

pub(super) enum Found {
    Missing,
    /// It is damaged, or of a later release.
    Unusable,
    Summary(Summary),
}

pub(super) fn exists(disk: &dyn Disk, log: &Log) -> Result<bool, Error> {
    let path = log.dir().join(NAME);
    Ok(if_there(disk.metadata(&path)).map_err(|error| Error::io("stat", &path, error))?.is_some())
}

pub(super) fn read(disk: &dyn Disk, log: &Log) -> Result<Found, Error> {
    let path = log.dir().join(NAME);
    let bytes = if_there(read_whole(disk, &path)).map_err(|error| Error::io("read", &path, error))?;
    Ok(bytes.map_or(Found::Missing, |bytes| decode(&bytes).map_or(Found::Unusable, Found::Summary)))
}

/// Replaces the file durably. A power loss leaves the old one or the new one.
pub(super) fn write(disk: &dyn Disk, log: &Log, summary: &Summary) -> Result<(), Error> {
    let path = log.dir().join(NAME);
    let unfinished = log.dir().join(UNFINISHED);
    let prepare = || {
        let body = rmp_serde::to_vec(summary).map_err(io::Error::other)?;
        let bytes = [FIRST_LINE, &digest([&*body]).to_be_bytes(), &body].concat();
        if_there(disk.remove_file(&unfinished))?;
        let file = disk.open(&unfinished, OpenMode::CreateNew)?;
        file.write_all_at(&bytes, 0).map_err(|(_, error)| error)?;
        file.sync_data()
    };
    check_open(log)?;
    prepare().map_err(|error| Error::io("write", &unfinished, error))?;
    check_open(log)?;
    disk.rename(&unfinished, &path).map_err(|error| Error::io("rename", &unfinished, error))?;
    disk.sync_dir(log.dir()).map_err(|error| Error::io("fsync", log.dir(), error))
}

/// Removes the file. If a power loss brings it back, it is still true.
pub(super) fn remove(disk: &dyn Disk, log: &Log) -> Result<(), Error> {
    let path = log.dir().join(NAME);
    check_open(log)?;
    if_there(disk.remove_file(&path)).map(drop).map_err(|error| Error::io("remove", &path, error))
}

/// The directory of a closed log may belong to another one.
fn check_open(log: &Log) -> Result<(), Error> {
    if log.is_closed() { Err(Error::Closed) } else { Ok(()) }
}

fn read_whole(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; usize::try_from(file.len()?.min(MAX_BYTES)).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<Summary> {
    let (checksum, body) = bytes.strip_prefix(FIRST_LINE)?.split_first_chunk()?;
    (u128::from_be_bytes(*checksum) == digest([body])).then(|| rmp_serde::from_slice(body).ok())?
}
