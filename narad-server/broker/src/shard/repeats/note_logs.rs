//! The logs that keep the notes of [idempotent requests](super::idempotency). A start reads them.

use std::{sync::Arc, time::Duration};

use narad_core::{
    Error,
    identity::{Incarnation, PartitionId},
    log::Log,
    runtime::Runtime,
    store::{Store, TopicSpec},
    units::duration::millis,
};
use narad_meta::Durability;
use tokio::time::timeout;

use super::{
    idempotency::{KEPT, Note},
    reach::Reached,
};
use crate::{
    BrokerError,
    shard::{Hosted, Shard, files::durability},
    tasks::blocking,
};

/// The directory of the notes, below `topics/`. No topic can have this name.
pub(super) const NOTES: &str = "idempotency keys";
/// The directory of the notes for topics that are only on this disk.
pub(super) const LOCAL_NOTES: &str = "idempotency keys (local)";
/// The incarnation of both note logs.
pub(in crate::shard) const ID: Incarnation = Incarnation::new(0x6964_656D_706F_7465);
/// How long the first request after a start waits until the notes can be read.
const PATIENCE: Duration = Duration::from_secs(10);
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
    let not_yet =
        || BrokerError::Waiting("requests with an Idempotency-Key wait for earlier messages".to_owned());
    timeout(PATIENCE, shard.produce_logs.clear_of(ID)).await.map_err(|_| not_yet())?;
    if shard.bucket.replica().is_some() {
        match durability::place(shard, LOCAL_NOTES, Some(Durability::Local)).await {
            // A new bucket gets the whole of a restored directory.
            Ok(()) | Err(BrokerError::InBucket(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let mut notes = Vec::new();
    for name in [NOTES, LOCAL_NOTES] {
        if shard.store.has_files(name)? {
            read_notes(&open(&shard.store, name).await?, &mut notes).await?;
        }
    }
    notes.sort_by_key(|note| note.at_ms);
    let mut known = shard.requests.known.lock();
    let clock = shard.runtime.clock();
    let (unix_ms, now_ms) = (clock.unix_ms(), millis(clock.monotonic()));
    let mut reached = Reached::default();
    for note in notes {
        note.reach.into_iter().flatten().for_each(|reach| reached.add(reach));
        let age_ms = unix_ms.saturating_sub(note.at_ms).max(0);
        known.accept(&note, now_ms.saturating_sub(age_ms));
    }
    known.forget_old(now_ms);
    Ok(reached)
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

/// Opens the log of the notes in the directory `name`.
async fn open(store: &Store, name: &str) -> Result<Log, Error> {
    let mut spec = TopicSpec::new(name, ID, 1, Arc::new(narad_codecs::None));
    spec.retention = narad_retention::from_retention_ms(KEPT.as_millis() as u64);
    spec.segment_bytes = 1 << 20;
    store.log_async(&spec, PartitionId(0)).await
}

async fn read_notes(log: &Log, notes: &mut Vec<Note>) -> Result<(), Error> {
    let mut next = log.oldest_offset();
    while next < log.high_watermark() {
        let batch = match log.salvage_async(next, READ_RECORDS, READ_BYTES).await {
            Err(Error::Expired { oldest, .. }) if oldest > next => {
                next = oldest;
                continue;
            }
            read => read?,
        };
        // Unreadable notes are ignored.
        notes.extend(
            batch.records.iter().filter_map(|record| serde_json::from_slice::<Note>(&record.payload).ok()),
        );
        next = batch.next.max(next.saturating_add(1));
    }
    Ok(())
}
