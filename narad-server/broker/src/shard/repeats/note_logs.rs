//! The logs that keep the notes of [idempotent requests](super::idempotency). A start reads them.

use std::sync::Arc;

use narad_core::{
    Error,
    format::{Offset, Record},
    identity::{Incarnation, PartitionId},
    log::Log,
    runtime::Runtime,
    store::{Store, TopicSpec},
    units::duration::millis,
};
use narad_meta::Durability;

use super::{idempotency::KEPT, note::Note, places::Whereabouts, reach::Reached};
use crate::{
    BrokerError,
    shard::{Hosted, Shard, files::durability},
    tasks::blocking,
};

/// The directory of the notes, below `topics/`. No topic can have this name.
const NOTES: &str = "idempotency keys";
/// The directory of the notes for topics that are only on this disk.
const LOCAL_NOTES: &str = "idempotency keys (local)";
/// The incarnation of both note logs.
pub(in crate::shard) const ID: Incarnation = Incarnation::new(0x6964_656D_706F_7465);
const READ_RECORDS: usize = 4096;
const READ_BYTES: usize = 1 << 20;

/// Reads the notes, and ends the keys of a topic that has lost messages. Does each only once.
pub(super) async fn end_lost_keys(shard: &Shard, entry: &Hosted) -> Result<(), BrokerError> {
    shard.requests.loaded.get_or_try_init(|| load(shard)).await?.check(shard, entry).await
}

/// Ends the keys of all topics that have lost messages. Call it at a start, before new messages hide the loss. After an
/// error, the first request with a key tries again.
pub(in crate::shard) async fn end_all_lost_keys(shard: Arc<Shard>) -> Result<(), BrokerError> {
    let notes = if shard.bucket.replica().is_some() { LOCAL_NOTES } else { NOTES };
    let store = shard.store.clone();
    if blocking(move || store.has_files(notes)).await?? {
        let reached = shard.requests.loaded.get_or_try_init(|| load(&shard)).await?;
        for entry in shard.catalog.entries() {
            if let Err(error) = reached.check(&shard, &entry).await {
                tracing::warn!(topic = %entry.topic.name, %error, "the topic's idempotency keys could not be ended yet");
            }
        }
    }
    Ok(())
}

/// Reads the notes of an earlier process.
pub(super) async fn load(shard: &Shard) -> Result<Reached, BrokerError> {
    if shard.bucket.replica().is_some() {
        match durability::place(shard, LOCAL_NOTES, Some(Durability::Local)).await {
            // A new bucket gets the whole of a restored directory.
            Ok(()) | Err(BrokerError::InBucket(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let mut notes = Vec::new();
    for is_local in [false, true] {
        let name = directory(is_local);
        if shard.catalog.old.waiting().iter().any(|(log, _)| &*log.name == name) {
            for_commit(shard, is_local).await?;
        }
        if shard.store.has_files(name)? {
            read_notes(&open(&shard.store, name).await?, is_local, &mut notes).await?;
        }
    }
    notes.sort_by_key(|(note, _)| note.at_ms);
    let mut known = shard.requests.known.lock();
    let clock = shard.runtime.clock();
    let (unix_ms, now_ms) = (clock.unix_ms(), millis(clock.monotonic()));
    let mut reached = Reached::default();
    for (note, whereabouts) in notes {
        note.reach.into_iter().flatten().for_each(|reach| reached.add(reach));
        let age_ms = unix_ms.saturating_sub(note.at_ms).max(0);
        known.accept(&note, whereabouts, now_ms.saturating_sub(age_ms));
    }
    known.forget_old(now_ms);
    Ok(reached)
}

/// Returns the log that takes the notes of local topics, or of all others. It has the notes of old produce logs.
pub(in crate::shard) async fn for_commit(shard: &Shard, is_local: bool) -> Result<Log, BrokerError> {
    let name = directory(is_local);
    let log = open_for_commit(&shard.runtime, &shard.store, name).await?;
    shard.catalog.old.deliver(&spec(name), PartitionId(0), &log).await?;
    Ok(log)
}

/// Like [`open`], but returns only when a crash can no longer take the directory away.
pub(in crate::shard) async fn open_for_commit(
    runtime: &Runtime,
    store: &Store,
    name: &str,
) -> Result<Log, Error> {
    let log = open(store, name).await?;
    // A start sets aside a local directory that the bucket has not heard of.
    if let Some(replica) =
        runtime.disk().replica().filter(|_| name == LOCAL_NOTES && log.next_offset().get() == 0)
    {
        replica.settled().await.map_err(|error| Error::io("place", store.topic_dir(name), error))?;
    }
    Ok(log)
}

fn directory(is_local: bool) -> &'static str {
    if is_local { LOCAL_NOTES } else { NOTES }
}

/// Describes the log of the notes in the directory `name`.
pub(in crate::shard) fn spec(name: &str) -> TopicSpec {
    let mut spec = TopicSpec::new(name, ID, 1, Arc::new(narad_codecs::None));
    spec.retention = narad_retention::from_retention_ms(KEPT.as_millis() as u64);
    spec.segment_bytes = 1 << 20;
    spec.is_local = name == LOCAL_NOTES;
    spec
}

/// Opens the log of the notes in the directory `name`.
async fn open(store: &Store, name: &str) -> Result<Log, Error> {
    store.log_async(&spec(name), PartitionId(0)).await
}

/// Returns the record of one note, or `None` if it cannot be read.
pub(super) async fn read_one(shard: &Shard, is_local: bool, offset: Offset) -> Option<Record> {
    let log = open(&shard.store, directory(is_local)).await.ok()?;
    let read = log.salvage_async(offset, 1, READ_BYTES).await.ok()?;
    read.records.into_iter().find(|record| record.offset == offset)
}

async fn read_notes(log: &Log, is_local: bool, notes: &mut Vec<(Note, Whereabouts)>) -> Result<(), Error> {
    let mut next = log.oldest_offset();
    while next < log.high_watermark() {
        let batch = match log.salvage_async(next, READ_RECORDS, READ_BYTES).await {
            Err(Error::Expired { oldest, .. }) if oldest > next => {
                next = oldest;
                continue;
            }
            read => read?,
        };
        for record in &batch.records {
            // Unreadable notes are ignored.
            let Ok(note) = serde_json::from_slice::<Note>(&record.payload) else { continue };
            let whereabouts = if record.headers.is_empty() {
                Whereabouts::of(note.first)
            } else {
                Whereabouts::Noted { is_local, offset: record.offset }
            };
            notes.push((note, whereabouts));
        }
        next = batch.next.max(next.saturating_add(1));
    }
    Ok(())
}
