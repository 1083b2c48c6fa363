//! Fuzzes a segment that compaction has written (CP-22, CP-34). Its frames cover far more offsets than they have bytes,
//! so the search after damage has other bounds.

use std::{ops::Range, path::Path, sync::Arc};

use bolero::{check, produce};
use narad_compaction::ByKey;
use narad_core::{
    format::{Batch, CodecNumber, Offset},
    log::Log,
};
use narad_fuzz::{
    directory::{Directory, Entry, contents},
    harm::Harm,
    rig::{Cost, DIR, Read, Rig},
    slow::{Records, candidates, chain},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::inputs::{drawn, fixed_values};

/// A compacted log without damage.
struct Sound {
    directory: Directory,
    /// The name of its rewritten segment.
    name: String,
    records: Records,
}

#[test]
fn fuzz_rewritten() {
    let logs = [0, 1].map(Sound::with_codec);
    let inputs = (produce::<bool>(), produce::<Vec<Harm>>().with().len(1usize..3));
    let target = |(is_zstd, harms): &(bool, Vec<Harm>)| logs[usize::from(*is_zstd)].check(harms);
    fixed_values(&inputs, target);
    check!().with_generator(inputs).with_iterations(drawn()).for_each(target);
}

fn open(rig: &Rig, codec: u32) -> Log {
    let mut options = rig.watch.options();
    options.codec = Arc::clone(options.readable.get(CodecNumber::new(codec).unwrap()).unwrap());
    options.compaction = Some(Arc::new(ByKey::latest()));
    Log::open(&rig.runtime, Path::new(DIR), options).unwrap()
}

fn read(log: &Log) -> Read {
    let mut read = Read { records: Records::new(), lost: Vec::new() };
    let mut from = log.oldest_offset();
    while from < log.high_watermark() {
        let batch = log.salvage(from, 500, 1 << 20).expect("a batch");
        assert!(batch.next > from, "no progress at {from}");
        batch.unreadable.iter().for_each(|lost| read.lose(&numbers(lost)));
        read.records.extend(batch.records.into_iter().map(|record| (record.offset.get(), record)));
        from = batch.next;
    }
    read
}

fn numbers(offsets: &Range<Offset>) -> Range<u64> {
    offsets.start.get()..offsets.end.get()
}

impl Sound {
    fn with_codec(codec: u32) -> Self {
        let rig = Rig::new();
        let log = open(&rig, codec);
        let mut rng = StdRng::seed_from_u64(0);
        for key in 0..4_u8 {
            log.commit(std::iter::repeat_n((b"often", b""), 100_000).collect()).unwrap();
            // Two of these do not fit into one frame.
            let payload: Vec<u8> = (0..33_000).map(|at| if at < 200 { rng.random() } else { key }).collect();
            log.commit(Batch::of(&[key], &payload)).unwrap();
        }
        log.compact_all().unwrap();
        let records = read(&log).records;
        log.close().unwrap();
        let files = contents(&rig.disk)
            .into_iter()
            .filter_map(|(path, bytes)| Some((path.file_name()?.to_str()?.to_owned(), Entry::File(bytes?))));
        let directory = Directory(files.collect());
        let name = directory.0.keys().find(|name| name.contains('-')).unwrap().clone();
        assert_eq!((records.len(), chain(directory.file(&name).unwrap()).len()), (5, 4));
        Self { directory, name, records }
    }

    fn check(&self, harms: &[Harm]) {
        let sound = self.directory.file(&self.name).unwrap();
        let mut harmed = sound.to_vec();
        harms.iter().for_each(|harm| harm.apply(&mut harmed));
        let mut directory = self.directory.clone();
        directory.0.insert(self.name.clone(), Entry::File(harmed.clone()));
        let rig = Rig::with(&directory);
        let found = candidates(&harmed);
        let claim = found.iter().map(|frame| u64::from(frame.header.uncompressed_len)).max().unwrap_or(0);

        let cost = Cost::for_files(directory.0.len(), directory.bytes(), claim);
        let log = rig.within(cost, || open(&rig, 1));
        let before = read(&log);

        let frames = chain(sound);
        let is_ours = |bytes: &[u8]| frames.iter().any(|frame| sound[frame.at.clone()] == *bytes);
        // A frame with a valid CRC can claim anything.
        if !found.iter().all(|frame| is_ours(&harmed[frame.at.clone()])) {
            return rig.watch.assert_modest();
        }
        for (at, record) in &self.records {
            let is_lost = before.lost.iter().any(|lost| lost.contains(at));
            assert_eq!(before.records.get(at), (!is_lost).then_some(record), "{at}");
        }
        assert!(before.records.keys().all(|at| self.records.contains_key(at)), "a removed record is back");
        if found.is_sorted_by(|one, next| one.header.base < next.header.base) {
            let mut expected = Read { records: Records::new(), lost: Vec::new() };
            let missing = frames.iter().filter(|frame| found.iter().all(|one| one.header != frame.header));
            missing.for_each(|frame| expected.lose(&numbers(&(frame.header.base..frame.header.end()))));
            assert_eq!(before.lost, expected.lost, "a damaged frame costs only its own offsets");
        }

        let last = log.commit(Batch::of(b"new", b"")).unwrap().start.get();
        log.compact_all().expect("damage does not stop a pass");
        let mut after = read(&log);
        assert!(after.records.remove(&last).is_some() && after == before, "a pass changed what is read");
        rig.watch.assert_modest();
    }
}
