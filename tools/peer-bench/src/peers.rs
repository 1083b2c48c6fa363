//! The compared logs. All have the same interface: append a batch, and return when it is durable.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use narad_core::{
    format::Batch,
    log::{Log, LogOptions},
    runtime::Runtime,
};

use crate::bare_log::BareLog;

/// Appends a batch, and returns when an fsync has made it durable. Many threads call it.
pub type Append = Box<dyn Fn(&[Vec<u8>]) + Send + Sync>;

/// Opens a log in an empty directory.
pub type Peer = fn(&Path) -> Append;

/// The size of the file that [`raw`] overwrites, in bytes.
const RAW_BYTES: usize = 64 << 20;
/// [`narad`] and [`bare`] drop their records each time that they have this many bytes, as okaywal does.
const TRIMMED_BYTES: u64 = 64 << 20;

pub fn narad(dir: &Path) -> Append {
    let options = LogOptions::new("peer-bench", Arc::new(narad_codecs::None));
    let log = Log::open(&Runtime::default(), &dir.join("log"), options).expect("narad opens");
    let written = AtomicU64::new(0);
    Box::new(move |records| {
        let batch: Batch = records.iter().map(|record| ("", record)).collect();
        let bytes = batch.size() as u64;
        let offsets = log.commit(batch).expect("narad commits");
        if written.fetch_add(bytes, Ordering::Relaxed) % TRIMMED_BYTES + bytes >= TRIMMED_BYTES {
            log.trim(offsets.start).expect("narad trims");
        }
    })
}

/// Opens a [`BareLog`]. It does not look at the records, and threads share no fsync.
pub fn bare(dir: &Path) -> Append {
    let path = dir.join("log");
    let log = Mutex::new((BareLog::create(&path), Vec::new(), 0));
    Box::new(move |records| {
        let (log, filler, written) = &mut *log.lock().expect("no append panics");
        filler.resize(records.iter().map(Vec::len).sum(), 1);
        log.commit(filler);
        *written += filler.len() as u64;
        if *written >= TRIMMED_BYTES {
            fs::remove_file(&path).expect("the bare log is deleted");
            *log = BareLog::create(&path);
            *written = 0;
        }
    })
}

/// Calls `pwrite` and `fdatasync` over existing blocks. Threads share no fsync.
pub fn raw(dir: &Path) -> Append {
    let file = File::create_new(dir.join("raw")).expect("the raw loop's file");
    let (bytes, next) = (vec![0xA5; RAW_BYTES], Mutex::new(0));
    file.write_all_at(&bytes, 0).and_then(|()| file.sync_all()).expect("the raw loop's blocks");
    Box::new(move |records| {
        let (len, mut at) = (records.iter().map(Vec::len).sum(), next.lock().expect("no append panics"));
        if *at + len > RAW_BYTES {
            *at = 0;
        }
        file.write_all_at(&bytes[..len], *at as u64).expect("the raw loop writes");
        file.sync_data().expect("the raw loop syncs");
        *at += len;
    })
}

/// Ignores what it is told to check, because nothing is recovered here.
#[derive(Debug)]
struct Forgets;

impl okaywal::LogManager for Forgets {
    fn recover(&mut self, _: &mut okaywal::Entry<'_>) -> io::Result<()> {
        Ok(())
    }

    fn checkpoint_to(
        &mut self,
        _: okaywal::EntryId,
        _: &mut okaywal::SegmentReader,
        _: &okaywal::WriteAheadLog,
    ) -> io::Result<()> {
        Ok(())
    }
}

pub fn okaywal(dir: &Path) -> Append {
    let configuration = okaywal::Configuration::default_for(dir);
    let configuration = configuration.preallocate_bytes(64 << 20).checkpoint_after_bytes(60 << 20);
    let log = configuration.open(Forgets).expect("okaywal opens");
    Box::new(move |records| {
        let mut entry = log.begin_entry().expect("okaywal begins an entry");
        for record in records {
            entry.write_chunk(record).expect("okaywal writes");
        }
        entry.commit().expect("okaywal commits");
    })
}

pub fn fjall(dir: &Path) -> Append {
    let database = fjall::Database::builder(dir).open().expect("fjall opens");
    let keyspace =
        database.keyspace("log", fjall::KeyspaceCreateOptions::default).expect("fjall has a keyspace");
    let next = AtomicU64::new(0);
    Box::new(move |records| {
        let first = next.fetch_add(records.len() as u64, Ordering::Relaxed);
        let mut batch = database.batch().durability(Some(fjall::PersistMode::SyncData));
        for (number, record) in records.iter().enumerate() {
            batch.insert(&keyspace, (first + number as u64).to_be_bytes(), &record[..]);
        }
        batch.commit().expect("fjall commits");
    })
}
