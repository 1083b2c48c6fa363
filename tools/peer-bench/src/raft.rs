//! Raft logs. Entries have indexes from 1, an append returns when it is synced, and a read returns owned entries.

use std::{
    ops::Range,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_core::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::Runtime,
};
use protobuf::{Message, well_known_types::BytesValue};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

/// The entries in one read, as a leader would send them to a follower that catches up.
const READ: u64 = 1024;
/// raft-engine's number for our one Raft group.
const GROUP: u64 = 1;

/// Both logs store the same entries: a protobuf message whose first eight bytes are the index.
pub trait RaftLog: Send + Sync {
    fn next_index(&self) -> u64;
    fn store(&self, entries: &[BytesValue]);
    fn read(&self, indexes: Range<u64>) -> Vec<BytesValue>;

    fn append(&self, commands: &[Vec<u8>]) {
        let entries = (self.next_index()..).zip(commands).map(|(index, command)| entry(index, command));
        self.store(&Vec::from_iter(entries));
    }
}

pub fn entry(index: u64, command: &[u8]) -> BytesValue {
    BytesValue { value: [&index.to_be_bytes()[..], command].concat(), ..BytesValue::default() }
}

/// Reads all entries, several times if they are few. Returns the entries per second.
pub fn read_back(log: &dyn RaftLog) -> f64 {
    let (began, end, mut seen) = (Instant::now(), log.next_index(), 0);
    while began.elapsed() < Duration::from_millis(200) {
        for first in (1..end).step_by(READ as usize) {
            let indexes = first..end.min(first + READ);
            assert!(log.read(indexes.clone()).iter().map(Indexed::index).eq(indexes));
        }
        seen += end - 1;
    }
    seen as f64 / began.elapsed().as_secs_f64()
}

/// Uses the calls of `examples/raft-log`, in their blocking form.
pub fn narad(dir: &Path) -> Arc<dyn RaftLog> {
    let mut options = LogOptions::new("raft", Arc::new(narad_codecs::None));
    options.may_truncate = true;
    let log = Log::open(&Runtime::default(), dir, options).expect("narad opens");
    log.trim(offset(1)).expect("narad begins at 1");
    Arc::new(log)
}

impl RaftLog for Log {
    fn next_index(&self) -> u64 {
        self.high_watermark().get()
    }

    fn store(&self, entries: &[BytesValue]) {
        let batch: Batch =
            entries.iter().map(|entry| ("", entry.write_to_bytes().expect("an entry"))).collect();
        self.commit_at(offset(Indexed::index(&entries[0])), batch).expect("narad commits");
    }

    fn read(&self, indexes: Range<u64>) -> Vec<BytesValue> {
        let records = self.records(offset(indexes.start)).take(indexes.count());
        let parse = |payload: &[u8]| BytesValue::parse_from_bytes(payload).expect("an entry");
        records.map(|record| parse(&record.expect("narad reads").payload)).collect()
    }
}

fn offset(index: u64) -> Offset {
    Offset::new(index).expect("a small index")
}

pub fn raft_engine(dir: &Path) -> Arc<dyn RaftLog> {
    Arc::new(engine(dir))
}

/// Opens raft-engine without compression, as Narad has none here.
pub fn engine(dir: &Path) -> Engine {
    let dir = dir.to_str().expect("a path in UTF-8").to_owned();
    let config = Config { dir, batch_compression_threshold: ReadableSize(0), ..Config::default() };
    Engine::open(config).expect("raft-engine opens")
}

impl RaftLog for Engine {
    fn next_index(&self) -> u64 {
        self.last_index(GROUP).unwrap_or(0) + 1
    }

    fn store(&self, entries: &[BytesValue]) {
        let mut batch = LogBatch::default();
        batch.add_entries::<Indexed>(GROUP, entries).expect("raft-engine takes the entries");
        self.write(&mut batch, true).expect("raft-engine writes");
    }

    fn read(&self, indexes: Range<u64>) -> Vec<BytesValue> {
        let mut entries = Vec::new();
        self.fetch_entries_to::<Indexed>(GROUP, indexes.start, indexes.end, None, &mut entries)
            .expect("raft-engine reads");
        entries
    }
}

pub struct Indexed;

impl MessageExt for Indexed {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        u64::from_be_bytes(*entry.value.first_chunk().expect("an index"))
    }
}
