//! Reads the file `reached`, in which a broker notes how far its partitions have come.

use std::{collections::HashMap, path::Path};

use narad_core::{
    disk::Disk,
    format::Offset,
    identity::{Incarnation, LogIdentity, PartitionId},
    internal::DiskExt,
};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// The high watermark that each partition has had.
#[derive(Default)]
pub(super) struct Marks(HashMap<(Incarnation, PartitionId), Offset>);

impl Marks {
    /// Reads the marks of the data directory `root`. Skips damaged lines, as a start does.
    pub(super) fn read(disk: &dyn Disk, root: &Path) -> Self {
        let path = root.join("reached");
        let len = disk.metadata(&path).ok().and_then(|found| usize::try_from(found.len).ok());
        let bytes = len.and_then(|len| disk.read_small(&path, len).ok()).unwrap_or_default();
        let of_log = |(of, mark): (Value, u64)| {
            Some((serde_json::from_value(of.get("log")?.clone()).ok()?, Offset::new(mark)?))
        };
        Self(bytes.split(|&byte| byte == b'\n').filter_map(decode).flatten().filter_map(of_log).collect())
    }

    /// Returns the mark of a partition, or zero.
    pub(super) fn of(&self, log: &LogIdentity) -> Offset {
        log.incarnation.and_then(|id| self.0.get(&(id, log.partition)).copied()).unwrap_or_default()
    }
}

fn decode(line: &[u8]) -> Option<Vec<(Value, u64)>> {
    let (stated, json) = line.split_at_checked(33)?;
    let digest = Sha256::new().chain_update((json.len() as u64).to_be_bytes()).chain_update(json).finalize();
    let checksum = hex::encode(digest);
    if stated.get(..32) == checksum.as_bytes().get(..32) { serde_json::from_slice(json).ok() } else { None }
}
