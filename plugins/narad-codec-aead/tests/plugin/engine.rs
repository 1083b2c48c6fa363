//! Tests logs with the codec: after a reopen, a key rotation, a forgery with valid checksums, and a failed commit.

use std::{
    path::Path,
    sync::{Arc, Mutex},
};

use narad_codec_aead::{Aead, AeadError, Cipher};
use narad_core::{
    Error,
    format::{Batch, CodecNumber, Offset},
    identity::Incarnation,
    internal::{
        FrameHeader, HEADER_LEN,
        testkit::{CallKind, Failure, Fault},
        write_extended_codec,
    },
    log::{Journal, JournalOptions, Log, LogOptions},
    plugin::{Codec, FrameContext, MissingResource, PluginError},
    runtime::Runtime,
    store::TopicSpec,
    testkit::{ManualClock, SimDisk},
};

use crate::support::{ONE, OTHER_ONE, TWO, aead, log, place};

const SEGMENT: &str = "00000000000000000000.log";

struct Rig {
    disk: SimDisk,
    runtime: Runtime,
}

impl Rig {
    fn new() -> Self {
        let clock = ManualClock::new();
        let disk = SimDisk::with_clock(1, Arc::new(clock.clone()));
        let runtime = Runtime::driven_by_hand(Arc::new(disk.clone()), Arc::new(clock));
        Self { disk, runtime }
    }

    /// Opens the log of a partition of `orders`, in a directory of its own.
    fn open(&self, partition: u32, codec: impl Codec) -> Log {
        let dir = format!("/p{partition}");
        self.disk.plant_dir(&dir);
        let mut options = LogOptions::new("orders", Arc::new(codec));
        options.identity = log("orders", 7, partition);
        // Without preallocation, a segment ends with its last frame.
        options.prepare_segments = false;
        Log::open(&self.runtime, Path::new(&dir), options).unwrap()
    }

    fn segment(&self, partition: u32) -> Vec<u8> {
        self.disk.contents(format!("/p{partition}/{SEGMENT}")).unwrap()
    }
}

fn one() -> Aead {
    aead(&[ONE], Cipher::Aes256Gcm)
}

fn payload(n: u64) -> Vec<u8> {
    format!("order {n:04}").into_bytes()
}

/// Commits `count` frames of one record each, all of the same length.
fn commit(log: &Log, from: u64, count: u64) {
    for n in from..from + count {
        log.commit(Batch::of(b"key", &payload(n))).unwrap();
    }
}

fn read(log: &Log, at: u64) -> Result<Vec<u8>, Error> {
    log.read(Offset::new(at).unwrap()).map(|record| record.payload.to_vec())
}

/// Returns the frames of a segment, each with its header.
fn frames(segment: &[u8]) -> Vec<(FrameHeader, Vec<u8>)> {
    let (mut frames, mut rest) = (Vec::new(), segment);
    while let Some(header) = rest.first_chunk::<HEADER_LEN>() {
        let header = FrameHeader::decode(header).unwrap();
        let end = header.frame_len() as usize;
        frames.push((header, rest[HEADER_LEN..end].to_vec()));
        rest = &rest[end..];
    }
    frames
}

/// Returns a frame with this payload and a valid CRC, with the header fields of `place`.
fn sealed(place: &FrameHeader, stored: &[u8], uncompressed_len: u32) -> Vec<u8> {
    let mut header = FrameHeader { stored_len: stored.len() as u32, uncompressed_len, crc: 0, ..*place };
    header.crc = header.crc_with(stored);
    [&header.encode()[..], stored].concat()
}

#[test]
fn what_was_committed_is_read_after_a_close_and_after_a_power_loss_and_is_not_in_the_files() {
    let rig = Rig::new();
    let log = rig.open(0, one());
    commit(&log, 0, 3);
    log.close().unwrap();
    let log = rig.open(0, one());
    commit(&log, 3, 1);
    rig.disk.power_loss();
    drop(log);
    let log = rig.open(0, one());
    for n in 0..4 {
        assert_eq!(read(&log, n).unwrap(), payload(n));
    }
    assert!(!rig.segment(0).windows(5).any(|window| window == b"order"));
}

#[test]
fn frames_that_change_places_under_valid_checksums_are_refused() {
    let rig = Rig::new();
    let log = rig.open(0, one());
    commit(&log, 0, 3);
    log.close().unwrap();
    let made = frames(&rig.segment(0));
    // Swap the first two frames, and give each a header that fits its new place.
    let swapped = [
        sealed(&made[0].0, &made[1].1, made[1].0.uncompressed_len),
        sealed(&made[1].0, &made[0].1, made[0].0.uncompressed_len),
        sealed(&made[2].0, &made[2].1, made[2].0.uncompressed_len),
    ]
    .concat();
    assert_eq!(swapped.len(), rig.segment(0).len());
    rig.disk.plant(format!("/p0/{SEGMENT}"), swapped);
    let log = rig.open(0, one());
    assert_eq!(log.next_offset().get(), 3, "to the engine they are sound");
    for n in 0..2 {
        assert!(matches!(read(&log, n), Err(Error::Corrupt { .. })), "{n}");
    }
    assert_eq!(read(&log, 2).unwrap(), payload(2));
}

#[test]
fn a_segment_of_another_partition_is_refused() {
    let rig = Rig::new();
    for partition in 0..2 {
        let log = rig.open(partition, one());
        commit(&log, 0, 2);
        log.close().unwrap();
    }
    rig.disk.plant(format!("/p0/{SEGMENT}"), rig.segment(1));
    let log = rig.open(0, one());
    for n in 0..2 {
        assert!(matches!(read(&log, n), Err(Error::Corrupt { .. })), "{n}");
    }
}

#[test]
fn after_a_rotation_old_and_new_frames_are_read_and_a_missing_key_is_named_and_is_no_damage() {
    let rig = Rig::new();
    let log = rig.open(0, one());
    commit(&log, 0, 2);
    log.close().unwrap();
    let both = || aead(&[ONE, TWO], Cipher::ChaCha20Poly1305);
    let log = rig.open(0, both());
    commit(&log, 2, 2);
    log.close().unwrap();
    let log = rig.open(0, both());
    for n in 0..4 {
        assert_eq!(read(&log, n).unwrap(), payload(n));
    }
    log.close().unwrap();

    let before = rig.segment(0);
    let log = rig.open(0, aead(&[TWO], Cipher::Aes256Gcm));
    match read(&log, 0) {
        Err(error @ Error::Lacking { .. }) => {
            let Error::Lacking { codec, source, .. } = &error else { unreachable!() };
            assert_eq!(&**codec, "aead");
            let what = source.downcast_ref::<MissingResource>().unwrap().what().downcast_ref().unwrap();
            assert_eq!(AeadError::UnknownKey { id: 1, known: vec![2] }, *what);
            assert!(error.to_string().contains("key 1, which is not there; there are [2]"), "{error}");
            assert!(!error.is_unreadable_record(), "consumers do not skip it");
        }
        other => panic!("{other:?}"),
    }
    assert!(matches!(log.read_batch(Offset::ZERO, 10, 1000), Err(Error::Lacking { .. })));
    assert_eq!(read(&log, 3).unwrap(), payload(3), "what its keys are for is read");
    log.close().unwrap();
    let log = rig.open(0, aead(&[OTHER_ONE, TWO], Cipher::Aes256Gcm));
    assert!(matches!(read(&log, 0), Err(Error::Lacking { .. })), "another key of that number");
    log.close().unwrap();
    assert_eq!(rig.segment(0), before, "no open without a key costs a byte");
    let log = rig.open(0, both());
    assert_eq!(log.read_batch(Offset::ZERO, 10, 1000).unwrap().records.len(), 4, "once the key is back");
}

/// Records everything that was encrypted, whether or not it reached the disk.
#[derive(Debug)]
struct Watched(Aead, Arc<Mutex<Vec<Vec<u8>>>>);

impl Codec for Watched {
    fn number(&self) -> CodecNumber {
        self.0.number()
    }
    fn name(&self) -> &str {
        self.0.name()
    }
    fn encode(&self, frame: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let start = out.len();
        self.0.encode(frame, raw, out)?;
        self.1.lock().unwrap().push(out[start..].to_vec());
        Ok(())
    }
    fn decode(&self, frame: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        self.0.decode(frame, stored, out)
    }
}

#[test]
fn a_failed_commit_that_is_tried_again_at_its_offset_has_another_key_and_nonce() {
    let rig = Rig::new();
    let seen = Arc::default();
    let log = rig.open(0, Watched(one(), Arc::clone(&seen)));
    commit(&log, 0, 1);
    let fault = rig.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).onwards());
    assert!(log.commit(Batch::of(b"key", b"one plaintext")).is_err());
    rig.disk.remove_fault(fault);
    let again = log.commit(Batch::of(b"key", b"other plain!!")).unwrap();
    assert_eq!(again.start.get(), 1, "the same offset");
    assert_eq!(read(&log, 1).unwrap(), b"other plain!!");
    let seen = seen.lock().unwrap();
    let salts: Vec<&[u8]> = seen.iter().map(|stored| &stored[9..33]).collect();
    assert_eq!(salts.len(), 3, "one of them never reached the disk");
    assert!(salts[1] != salts[2] && salts[0] != salts[1]);
}

#[test]
fn a_detached_record_is_bound_to_its_topic_and_waits_for_its_key() {
    let topic = |id, keys: &[&str]| {
        let codec = Arc::new(aead(keys, Cipher::Aes256Gcm));
        TopicSpec::new("orders", Incarnation::new(id), 3, codec)
    };
    // As an old produce log has it: the codec's flags, the uncompressed length, and a frame's payload.
    let (codec, record) = (one(), Batch::of(b"customer", b"secret"));
    let mut stored = vec![codec.number().header_id()];
    stored.extend((record.size() as u32).to_be_bytes());
    write_extended_codec(codec.number(), &mut stored);
    let detached = log("orders", 7, u32::MAX);
    codec.encode(&place(&detached, 0, 1, record.size()), record.as_bytes(), &mut stored).unwrap();
    let stored = stored.into();

    let decode = |topic: TopicSpec| topic.decode_detached(Offset::ZERO, &stored);
    let record = decode(topic(7, &[ONE, TWO])).unwrap();
    assert_eq!((&*record.key, &*record.payload), (&b"customer"[..], &b"secret"[..]));
    assert!(matches!(decode(topic(7, &[TWO])), Err(Error::Lacking { .. })));
    assert!(matches!(decode(topic(8, &[ONE])), Err(Error::InvalidArgument { .. })));
}

#[test]
fn jn_03_an_entry_of_the_journal_is_encrypted_and_waits_for_its_key() {
    let disk = SimDisk::new(1);
    let open = |keys: &[&str]| {
        let runtime = Runtime::driven_by_hand(Arc::new(disk.process()), Arc::new(ManualClock::new()));
        let mut options = LogOptions::for_log(log("orders", 7, 0), Arc::new(aead(keys, Cipher::Aes256Gcm)));
        let journal = Journal::open(&runtime, Path::new("/journal"), JournalOptions::default())?;
        options.journal = Some(journal.clone());
        Log::open(&runtime, Path::new("/p0"), options).map(|log| (journal, log))
    };
    let (_journal, first) = open(&[ONE]).unwrap();
    first.commit(Batch::of(b"customer", b"secret")).unwrap();
    disk.power_loss();

    for bytes in disk.paths().iter().filter_map(|path| disk.contents(path)) {
        assert!(!bytes.windows(6).any(|window| window == b"secret" || window == b"custom"));
    }
    assert!(matches!(open(&[TWO]), Err(Error::Lacking { .. })));
    disk.power_loss();
    let (_journal, again) = open(&[ONE, TWO]).unwrap();
    assert_eq!(read(&again, 0).unwrap(), b"secret");
}
