//! The log of a Raft node, for [openraft](https://docs.rs/openraft). An entry's index is its offset.
//!
//! | Raft | Narad |
//! | --- | --- |
//! | append | `commit_at` |
//! | remove the entries that conflict with the leader's | `truncate` |
//! | remove those that a snapshot covers | `trim`, also beyond the end |
//!
//! `cargo test -p raft-log` runs the storage suite of openraft.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    path::Path,
    sync::Arc,
};

use narad_core::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::Runtime,
};
use openraft::{
    LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::alias::{EntryOf, LogIdOf, VoteOf},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

openraft::declare_raft_types!(
    /// The types of this Raft. Its commands and answers are strings.
    pub Types
);

/// What Raft must remember beside its entries.
#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
}

/// The entries and the vote of one node. Clones share them.
#[derive(Debug, Clone)]
pub struct RaftLog {
    entries: Log,
    /// Its last record is the [`State`].
    states: Log,
}

impl RaftLog {
    /// Opens or creates the log in `dir`.
    pub async fn open(runtime: &Runtime, dir: &Path) -> io::Result<Self> {
        let open = async |name| {
            let mut options = LogOptions::new(name, Arc::new(narad_codecs::None));
            options.may_truncate = true;
            Log::open_async(runtime, &dir.join(name), options).await.map_err(io::Error::other)
        };
        let log = Self { entries: open("entries").await?, states: open("states").await? };
        // A crash can come between the two steps of a purge.
        if let Some(purged) = log.state().await?.purged {
            trim(&log.entries, purged.index() + 1).await?;
        }
        Ok(log)
    }

    /// Closes the log for all clones.
    pub async fn close(&self) -> io::Result<()> {
        self.entries.close_async().await.and(self.states.close_async().await).map_err(io::Error::other)
    }

    async fn state(&self) -> io::Result<State> {
        Ok(last(&self.states).await?.unwrap_or_default())
    }

    async fn save(&self, state: State) -> io::Result<()> {
        let batch = Batch::of(b"", &encode(&state)?);
        let offsets = self.states.commit_async(batch).await.map_err(io::Error::other)?;
        trim(&self.states, offsets.start.get()).await
    }
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let first = match range.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let first = offset(first)?.max(self.entries.oldest_offset());
        let indexes = first.get()..self.entries.high_watermark().get();
        let count = indexes.take_while(|index| range.contains(index)).count();
        let records = self.entries.records(first).take(count);
        let read = move || records.map(|record| decode(&record.map_err(io::Error::other)?.payload)).collect();
        tokio::task::spawn_blocking(read).await?
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.state().await?.vote)
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let purged = self.state().await?.purged;
        let last = last::<EntryOf<Types>>(&self.entries).await?;
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.map(|entry| entry.log_id).or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.save(State { vote: Some(*vote), ..self.state().await? }).await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let mut first = None;
        let mut batch = Batch::new();
        for entry in entries {
            first.get_or_insert(entry.log_id.index());
            batch.push(b"", &encode(&entry)?);
        }
        if let Some(first) = first {
            // An empty log can begin at any index.
            if self.entries.oldest_offset() == self.entries.high_watermark() {
                trim(&self.entries, first).await?;
            }
            self.entries.commit_at_async(offset(first)?, batch).await.map_err(io::Error::other)?;
        }
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let from = offset(last.map_or(0, |last| last.index() + 1))?;
        let from = from.clamp(self.entries.oldest_offset(), self.entries.high_watermark());
        self.entries.truncate_async(from).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.save(State { purged: Some(last), ..self.state().await? }).await?;
        trim(&self.entries, last.index() + 1).await
    }
}

async fn trim(log: &Log, before: u64) -> io::Result<()> {
    log.trim_async(offset(before)?).await.map(drop).map_err(io::Error::other)
}

/// Decodes the last record of a log.
async fn last<T: DeserializeOwned>(log: &Log) -> io::Result<Option<T>> {
    loop {
        let end = log.high_watermark();
        if end == log.oldest_offset() {
            return Ok(None);
        }
        match log.read_async(offset(end.get() - 1)?).await {
            // A clone has changed the log meanwhile.
            Err(narad_core::Error::Expired { .. } | narad_core::Error::NotYet { .. }) => {}
            record => return decode(&record.map_err(io::Error::other)?.payload).map(Some),
        }
    }
}

fn offset(index: u64) -> io::Result<Offset> {
    Offset::new(index).ok_or_else(|| io::Error::other(format!("the index {index} is too large")))
}

fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec_named(value).map_err(io::Error::other)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map_err(io::Error::other)
}
