//! RC-07: with any bytes in any file of the directory, an open ends, does not panic, and agrees with a slow scanner
//! that shares no code with the engine. A commit works afterwards.

use std::collections::BTreeMap;

use bytes::Bytes;
use narad_core::{
    format::{Batch, Record},
    identity::LogIdentity,
    internal::{FrameHeader, HEADER_LEN, split_records},
    plugin::FrameContext,
};
use proptest::{prelude::*, test_runner::RngSeed};

use crate::{
    common::{codecs, offset},
    disk::{self, DIR, Made, Rig, Said, frame, none, payload, say, segment, zstd},
};

/// The damage to a file.
#[derive(Debug, Clone)]
enum Harm {
    Flip(u16, u8),
    Zero(u16, u16),
    Scramble(u16, u16, u64),
    Cut(u16),
    Remove(u16, u16),
    Insert(u16, Vec<u8>),
    /// Inserts a complete valid frame with that base at that place.
    InsertFrame(u16, u8),
    Double(u16, u16),
    Replace(Vec<u8>),
}

fn apply(bytes: &mut Vec<u8>, harm: &Harm) {
    let len = bytes.len();
    let at = |at: u16| if len == 0 { 0 } else { usize::from(at) % len };
    let range = |from: u16, to: u16| {
        let start = at(from);
        start..(start + usize::from(to) % 600).min(len)
    };
    match harm {
        Harm::Flip(place, bit) if len > 0 => bytes[at(*place)] ^= 1 << (bit % 8),
        Harm::Zero(from, to) => bytes[range(*from, *to)].fill(0),
        Harm::Scramble(from, to, seed) => {
            let noise = payload(*seed, 700);
            for (byte, noise) in bytes[range(*from, *to)].iter_mut().zip(&noise[20..]) {
                *byte = *noise;
            }
        }
        Harm::Cut(place) => bytes.truncate(at(*place)),
        Harm::Remove(from, to) => drop(bytes.drain(range(*from, *to))),
        Harm::Insert(place, new) => drop(bytes.splice(at(*place)..at(*place), new.iter().copied())),
        Harm::InsertFrame(place, base) => {
            let inner = frame(&*none(), u64::from(*base), &[format!("inserted at {base}")]);
            bytes.splice(at(*place)..at(*place), inner);
        }
        Harm::Double(from, to) => {
            let part = bytes[range(*from, *to)].to_vec();
            let end = range(*from, *to).end;
            bytes.splice(end..end, part);
        }
        Harm::Replace(new) => *bytes = new.clone(),
        Harm::Flip(..) => {}
    }
}

fn harm() -> impl Strategy<Value = Harm> {
    let bytes = || prop::collection::vec(prop_oneof![any::<u8>(), Just(0xCA), Just(0xFE), Just(0)], 0..80);
    prop_oneof![
        4 => (any::<u16>(), any::<u8>()).prop_map(|(at, bit)| Harm::Flip(at, bit)),
        2 => (any::<u16>(), any::<u16>()).prop_map(|(from, to)| Harm::Zero(from, to)),
        2 => (any::<u16>(), any::<u16>(), any::<u64>()).prop_map(|(from, to, seed)| Harm::Scramble(from, to, seed)),
        2 => any::<u16>().prop_map(Harm::Cut),
        1 => (any::<u16>(), any::<u16>()).prop_map(|(from, to)| Harm::Remove(from, to)),
        1 => (any::<u16>(), bytes()).prop_map(|(at, new)| Harm::Insert(at, new)),
        2 => (any::<u16>(), 0..24u8).prop_map(|(at, base)| Harm::InsertFrame(at, base)),
        1 => (any::<u16>(), any::<u16>()).prop_map(|(from, to)| Harm::Double(from, to)),
        1 => bytes().prop_map(Harm::Replace),
    ]
}

/// Returns the files of a partition: three segments, one of them with a message that contains frames, and the state
/// files.
fn files() -> Vec<(String, Vec<u8>)> {
    let first = Made::frames(&*none(), 0, &[2, 3, 1], 40);
    let second = Made::frames(&*zstd(), 6, &[2, 4], 60);
    let mut third = Made::frames(&*none(), 12, &[1, 2], 30);
    let inner = [frame(&*none(), 16, &[b"inner"]), frame(&*none(), 17, &[b"inner"])].concat();
    third.push(
        &*none(),
        15,
        vec![payload(15, 20), [b"a segment, sent: ", &inner[..]].concat(), payload(17, 20)],
    );
    third.push(&*none(), 18, vec![payload(18, 30)]);
    third.push(&*zstd(), 19, vec![payload(19, 30), payload(20, 30)]);
    let name = |base| segment(base).to_str().unwrap().to_owned();
    vec![
        (name(0), first.bytes),
        (name(6), second.bytes),
        (name(12), third.bytes),
        (format!("{DIR}/hwm"), 20u64.to_be_bytes().to_vec()),
        (format!("{DIR}/consumer.offset"), 3u64.to_be_bytes().to_vec()),
        (format!("{DIR}/consumer.ahead"), vec![0; 8192]),
    ]
}

/// A frame with a valid CRC, found by trying every byte.
struct Candidate {
    at: std::ops::Range<usize>,
    header: FrameHeader,
    records: BTreeMap<u64, Vec<u8>>,
}

fn scan(bytes: &[u8]) -> Vec<Candidate> {
    let mut found = Vec::new();
    for at in 0..bytes.len().saturating_sub(HEADER_LEN) {
        let Ok(header) = FrameHeader::decode(bytes[at..].first_chunk().unwrap()) else { continue };
        let end = at + HEADER_LEN + header.stored_len as usize;
        let Some(stored) =
            bytes.get(at + HEADER_LEN..end).filter(|stored| header.crc_with(stored) == header.crc)
        else {
            continue;
        };
        found.push(Candidate { at: at..end, records: records(&header, stored), header });
    }
    found
}

fn records(header: &FrameHeader, stored: &[u8]) -> BTreeMap<u64, Vec<u8>> {
    let identity = LogIdentity::named("scan");
    let context = FrameContext::new(&identity, header.base, header.count, header.uncompressed_len);
    let codecs = codecs();
    let number = narad_core::format::CodecNumber::new(u32::from(header.flags));
    let Some(codec) = number.and_then(|number| codecs.get(number)) else { return BTreeMap::new() };
    let mut raw = Vec::new();
    if codec.decode(&context, stored, &mut raw).is_err() {
        return BTreeMap::new();
    }
    let split = split_records(&Bytes::from(raw), header.count).unwrap_or_default();
    let decoded = split.iter().enumerate().filter_map(|(index, bytes)| {
        let at = header.base.get() + index as u64;
        Record::decode(offset(at), bytes).ok().map(|record| (at, record.payload.to_vec()))
    });
    decoded.collect()
}

/// Returns the records of the frames at the start of a segment that follow each other without a gap in bytes or
/// offsets. The last one is left out if the next frame contradicts it.
fn prefix(candidates: &[Candidate], base: u64, limit: u64) -> BTreeMap<u64, Vec<u8>> {
    let at = |pos| candidates.iter().find(|candidate| candidate.at.start == pos);
    let (mut pos, mut expected, mut found) = (0, base, BTreeMap::new());
    while let Some(next) = at(pos).filter(|next| next.header.base.get() == expected) {
        (pos, expected) = (next.at.end, next.header.end().get());
        if expected > limit || at(pos).is_some_and(|behind| behind.header.base.get() < expected) {
            break;
        }
        found.extend(next.records.clone());
    }
    found
}

/// Asserts that the records can come from frames that do not overlap.
fn assert_explained(candidates: &[Candidate], served: &BTreeMap<u64, Vec<u8>>, why: &str) {
    let mut end = 0;
    for (at, bytes) in served {
        let explains = |candidate: &&Candidate| candidate.records.get(at) == Some(bytes);
        let mut explaining = candidates.iter().filter(explains).peekable();
        assert!(explaining.peek().is_some(), "{why}: {at} was made up");
        // Records come from frames in the order of the file. The earliest matching frame leaves most room for the rest.
        let frame = explaining.find(|candidate| candidate.at.end >= end);
        assert!(frame.is_some(), "{why}: {at} comes from a frame in front of the one before");
        let frame = frame.unwrap();
        assert!(frame.at.start >= end || frame.at.end == end, "{why}: {at} comes from inside another frame");
        end = frame.at.end;
    }
}

fn check(harms: &[(usize, Harm)]) {
    let rig = Rig::new();
    let mut files = files();
    for (file, harm) in harms {
        let count = files.len();
        apply(&mut files[file % count].1, harm);
    }
    for (path, bytes) in &files {
        rig.disk.plant(path, bytes.clone());
    }
    let log = rig.open();
    let (records, lost) = disk::read_all(&log);
    let high_watermark = log.high_watermark().get();
    assert_eq!(
        (records.len() + lost.len()) as u64,
        high_watermark - log.oldest_offset().get(),
        "all accounted for"
    );
    for at in log.oldest_offset().get()..high_watermark {
        let said = say(&log, at);
        assert_eq!(
            records.get(&at).cloned().map(Said::Record),
            Some(said.clone()).filter(|s| *s != Said::Corrupt && *s != Said::UnknownCodec)
        );
    }
    // A file that is too short for a frame holds no records. Nor does the last file if it has no frame that belongs
    // there: the previous segment then continues.
    let takes_part = |base: u64, bytes: &[u8]| match base {
        12 => scan(bytes).iter().any(|candidate| candidate.header.base.get() >= base),
        _ => bytes.len() >= HEADER_LEN,
    };
    let bases = [0, 6, 12].into_iter().zip(&files);
    let kept: Vec<u64> =
        bases.filter(|(base, (_, bytes))| takes_part(*base, bytes)).map(|(base, _)| base).collect();
    for (index, base) in kept.iter().enumerate() {
        let bytes = &files[(base / 6) as usize].1;
        let limit = kept.get(index + 1).copied().unwrap_or(i64::MAX as u64);
        let candidates = scan(bytes);
        let served: BTreeMap<_, _> =
            records.range(*base..limit).map(|(at, bytes)| (*at, bytes.clone())).collect();
        assert_explained(&candidates, &served, &format!("segment {base}"));
        for (at, bytes) in
            prefix(&candidates, *base, limit).into_iter().filter(|(at, _)| *at < high_watermark)
        {
            assert_eq!(served.get(&at), Some(&bytes), "segment {base}: {at} is whole and was not served");
        }
    }
    let next = log.next_offset();
    drop(log);
    let once = rig.files();
    let log = rig.open();
    assert!(once == rig.files(), "rc_08: the second open changed bytes");
    assert_eq!(disk::read_all(&log), (records.clone(), lost), "the second open reads differently");
    let range = log.commit(Batch::of(b"k", b"afterwards")).unwrap();
    assert_eq!(range.start, next);
    for (at, bytes) in &records {
        assert_eq!(say(&log, *at), Said::Record(bytes.clone()), "after the commit");
    }
    drop(log);
    let log = rig.open();
    assert_eq!(say(&log, next.get()), Said::Record(b"afterwards".to_vec()), "after commit and reopen");
    for (at, bytes) in &records {
        assert_eq!(say(&log, *at), Said::Record(bytes.clone()), "after commit and reopen");
    }
}

/// Makes each run try identical cases, unless `NARAD_SEED` sets another seed.
fn config() -> ProptestConfig {
    let seed =
        if std::env::var_os("NARAD_SEED").is_some() { narad_core::internal::testkit::seed() } else { 1 };
    let rng_seed = RngSeed::Fixed(seed);
    ProptestConfig { cases: 3000, failure_persistence: None, rng_seed, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn rc_07_any_bytes_in_any_file(harms in prop::collection::vec((0..6usize, harm()), 1..5)) {
        check(&harms);
    }

    #[test]
    fn rc_07_any_bytes_in_the_active_segment(harms in prop::collection::vec((Just(2usize), harm()), 1..5)) {
        check(&harms);
    }

    #[test]
    fn rc_07_one_harm_alone(file in 0..6usize, harm in harm()) {
        check(&[(file, harm)]);
    }
}
