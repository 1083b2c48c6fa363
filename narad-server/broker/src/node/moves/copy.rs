//! The target's copy of a partition. Each pass fetches only the chunks that differ from those of the source.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use super::source::{CHUNK, Hash, Listing, ReadFile, hash};
use crate::{
    BrokerError,
    routing::{HAND_OVER, Shards, TopicRef},
    shard::{Listed, ShardFiles},
};

/// While the source is served, a copy fetches at most 64 MiB a second.
const CHUNK_TIME: Duration = Duration::from_micros(1_000_000 / 64);
/// A file is synced after this many bytes, so that the shard's producers never wait behind more in the bucket.
const SYNC_BYTES: usize = 4 << 20;

/// What the target has of a partition. It is kept from one attempt to the next.
pub(super) struct Copy {
    pub(super) files: ShardFiles,
    pub(super) staging: String,
    /// True if a pass was dropped. Its last write may still land, so no later attempt may use the copy.
    pub(super) is_spoiled: bool,
    topic: TopicRef,
    from: u32,
    known: HashMap<String, Copied>,
}

#[derive(Default)]
struct Copied {
    /// The hash and the length of the chunk at each position.
    chunks: BTreeMap<u64, (Hash, usize)>,
    /// The file as the source has listed it in the last complete pass, with the source's tenure.
    listed: Option<(Listed, u64)>,
}

impl Copy {
    pub(super) fn new(files: ShardFiles, topic: TopicRef, from: u32) -> Self {
        let staging = format!("new-{:016x}", rand::random::<u64>());
        Self { files, staging, is_spoiled: false, topic, from, known: HashMap::new() }
    }

    /// Durably makes the copy equal to the listed files. Returns how many bytes it has fetched.
    ///
    /// # Errors
    /// Those of the source and of the disk. If the listing `is_final`, also when a file does not have its length.
    pub(super) async fn pass(
        &mut self,
        shards: &Arc<Shards>,
        listing: Listing,
        is_final: bool,
    ) -> Result<usize, BrokerError> {
        self.is_spoiled = true;
        let fetched = self.fetch_all(shards, listing, is_final).await;
        self.is_spoiled = false;
        fetched
    }

    async fn fetch_all(
        &mut self,
        shards: &Arc<Shards>,
        listing: Listing,
        is_final: bool,
    ) -> Result<usize, BrokerError> {
        let (Listing { tenure, files }, mut fetched) = (listing, 0);
        for file in &files {
            // After an error the file counts as unknown, and all its chunks are fetched again.
            let mut copied = self.known.remove(&file.name).unwrap_or_default();
            let listed = Some((file.clone(), tenure));
            // After a takeover, even a sealed segment may differ: its last writes may not have reached the bucket.
            if !file.is_sealed || copied.listed != listed {
                let (len, bytes) = self.fetch(shards, (file, tenure), &mut copied, is_final).await?;
                if is_final && len != file.len {
                    return Err(BrokerError::ClusterRefuses(format!(
                        "{} has changed in the pause",
                        file.name
                    )));
                }
                (copied.listed, fetched) = (listed.filter(|_| len == file.len), fetched + bytes);
            }
            self.known.insert(file.name.clone(), copied);
        }
        self.known = files.iter().filter_map(|file| self.known.remove_entry(&file.name)).collect();
        let staging = self.staging.clone();
        self.files.run("move", move |own| own.keep_only(&staging, &files)).await?;
        Ok(fetched)
    }

    /// Returns the length of the copy, and how many bytes were fetched.
    async fn fetch(
        &self,
        shards: &Arc<Shards>,
        (file, tenure): (&Listed, u64),
        copied: &mut Copied,
        is_final: bool,
    ) -> Result<(u64, usize), BrokerError> {
        let (mut at, mut fetched, mut synced) = (0, 0, 0);
        while at < file.len {
            let (begun, known) = (Instant::now(), copied.chunks.get(&at).copied());
            let (topic, name) = (self.topic.clone(), file.name.clone());
            let read = ReadFile { topic, tenure, name, at, known: known.map(|(hash, _)| hash) };
            let mut len = known.map_or(0, |(_, len)| len);
            if let Some((bytes, stated)) = shards.call(self.from, read, HAND_OVER).await? {
                len = bytes.len();
                fetched += len;
                let (staging, name, syncs) =
                    (self.staging.clone(), file.name.clone(), fetched - synced >= SYNC_BYTES);
                self.files
                    .run("move", move |files| {
                        if hash(&bytes) != stated {
                            return Err(std::io::Error::other(format!("{name} was damaged on its way")));
                        }
                        files.write(&staging, &name, at, &bytes)?;
                        if syncs { files.complete(&staging, &name, None) } else { Ok(()) }
                    })
                    .await?;
                copied.chunks.insert(at, (stated, len));
                synced = if syncs { fetched } else { synced };
                if !is_final && len == CHUNK {
                    sleep_until(begun + CHUNK_TIME).await;
                }
            }
            at += len as u64;
            if len < CHUNK {
                break;
            }
        }
        copied.chunks.retain(|&start, _| start < at);
        if fetched > 0 || copied.listed.as_ref().is_none_or(|(before, _)| before.len != at) {
            let (staging, name) = (self.staging.clone(), file.name.clone());
            self.files.run("move", move |files| files.complete(&staging, &name, Some(at))).await?;
        }
        Ok((at, fetched))
    }
}
