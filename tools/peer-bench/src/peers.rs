//! The compared logs. All have the same interface: append a batch, and return when it is durable.

use std::{
    fs::File,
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

/// Appends a batch, and returns when an fsync has made it durable. Many threads call it.
pub type Append = Box<dyn Fn(&[Vec<u8>]) + Send + Sync>;

/// A peer's name, and the function that opens it in an empty directory.
pub type Peer = (&'static str, fn(&Path) -> Append);

pub const PEERS: &[Peer] = &[("narad", narad), ("okaywal", okaywal), ("fjall", fjall), ("bare", bare)];

fn narad(dir: &Path) -> Append {
    let options = LogOptions::new("peer-bench", Arc::new(narad_codecs::None));
    let log = Log::open(&Runtime::default(), &dir.join("log"), options).expect("narad opens");
    Box::new(move |records| {
        let batch: Batch = records.iter().map(|record| ("", record)).collect();
        log.commit(batch).expect("narad commits");
    })
}

/// Only the system calls of a log that keeps its records and reads them back. It does not look at the records, and threads
/// share no fsync.
fn bare(dir: &Path) -> Append {
    /// Up to this size, zeros ahead make a commit faster.
    const SMALL: usize = 32 << 10;
    static ZEROS: [u8; 1 << 20] = [0; 1 << 20];
    let file = File::create_new(dir.join("log")).expect("the bare log opens");
    let state = Mutex::new((Vec::new(), 0, 0));
    Box::new(move |records| {
        let (bytes, end, zeroed) = &mut *state.lock().expect("no append panics");
        bytes.resize(records.iter().map(Vec::len).sum(), 1);
        let start = std::mem::replace(end, *end + bytes.len() as u64);
        file.write_all_at(bytes, start).expect("the bare log writes");
        if bytes.len() <= SMALL && end > zeroed {
            let step = (256 * bytes.len()).next_power_of_two().min(ZEROS.len());
            let zeros = &ZEROS[*end as usize % step..step];
            file.write_all_at(zeros, *end).expect("the bare log writes zeros");
            *zeroed = *end + zeros.len() as u64;
        }
        file.sync_data().expect("the bare log syncs");
        file.read_exact_at(bytes, start).expect("the bare log reads back");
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

fn okaywal(dir: &Path) -> Append {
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

fn fjall(dir: &Path) -> Append {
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
