//! Damage before a pass, and in the segments that a pass has written.

use std::{collections::BTreeMap, path::PathBuf};

use narad_core::{
    disk::Disk,
    format::Batch,
    internal::{FrameHeader, HEADER_LEN, testkit::CallKind},
};

use crate::{
    common::{codecs, offset},
    disk::{Rig, none, payload, read_ranges, segment, zstd},
    keyed::{commit_each, fork, latest, names},
};

fn rewritten(rig: &Rig) -> PathBuf {
    rig.disk.paths().into_iter().find(|path| path.to_str().unwrap().contains('-')).unwrap()
}

#[test]
fn cp_34_lost_offsets_stay_a_hole_and_the_damaged_file_is_kept_once() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 b=1 c=1 a=2");
    log.close().unwrap();
    rig.disk.alter(segment(0), |bytes| bytes[80] ^= 1);
    let damaged = rig.disk.contents(segment(0));
    let log = rig.open_with(latest());

    rig.disk.take_calls();
    assert_eq!(log.compact_all().unwrap().damaged_segments, 1);
    let calls = rig.disk.take_calls();
    let since_copy = calls.iter().skip_while(|call| !call.path.to_string_lossy().contains("damaged"));
    let mut until_swap = since_copy.take_while(|call| call.kind != CallKind::Rename);
    assert!(until_swap.any(|call| call.kind == CallKind::SyncDir), "the copy's name is durable first");
    commit_each(&log, "c=2");
    log.compact_all().unwrap();

    let (records, lost) = read_ranges(&log);
    assert_eq!((records.into_keys().collect(), lost), (vec![3, 4], vec![offset(1)..offset(2)]));
    assert_eq!(names(&rig, "damaged"), ["0.log.damaged-1"]);
    rig.disk.power_loss();
    assert_eq!(rig.disk.contents(segment(0).with_added_extension("damaged-1")), damaged);
}

#[test]
fn cp_22_a_damaged_frame_of_a_rewritten_segment_costs_only_its_own_offsets() {
    for codec in [none(), zstd()] {
        let rig = Rig::new();
        let mut options = latest();
        options.segment_bytes = 64 << 20;
        let log = rig.open_with(options);
        log.set_codec(codec, codecs()).unwrap();
        for key in 0..4_u8 {
            // Far more offsets than bytes.
            log.commit(std::iter::repeat_n((b"often", b""), 200_000).collect()).unwrap();
            log.commit(Batch::of(&[key], &vec![key; 40_000])).unwrap();
            log.commit(Batch::of(&[key, 1], &payload(key.into(), 30))).unwrap();
        }
        log.compact_all().unwrap();
        let (truth, _) = read_ranges(&log);
        log.close().unwrap();
        let path = rewritten(&rig);
        let bytes = rig.disk.contents(&path).unwrap();
        let mut pos = 0;
        while pos < bytes.len() {
            let header = FrameHeader::decode(bytes[pos..].first_chunk().unwrap()).unwrap();
            let end = pos + header.frame_len() as usize;
            assert!(pos > 0 || header.flags & 8 != 0 && end < bytes.len());
            let own = header.base..header.end();
            let expected: BTreeMap<_, _> =
                truth.clone().into_iter().filter(|(at, _)| !own.contains(&offset(*at))).collect();
            for at in (pos..pos + HEADER_LEN + 8).chain([end - 1]) {
                for change in [|byte: u8| byte ^ 1, |byte: u8| byte ^ 8, |byte: u8| !byte] {
                    let rig = fork(&rig);
                    rig.disk.alter(&path, |bytes| bytes[at] = change(bytes[at]));

                    let (records, lost) = read_ranges(&rig.open());

                    assert!(records == expected, "byte {} of the frame at {pos}", at - pos);
                    assert_eq!(lost, std::slice::from_ref(&own), "byte {} of the frame at {pos}", at - pos);
                }
            }
            pos = end;
        }
    }
}

#[test]
fn cp_22_a_rewritten_segment_never_becomes_the_active_one() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a=2");
    log.compact_all().unwrap();
    drop(log);
    let before = rig.disk.contents(rewritten(&rig));
    rig.disk.remove_file(&segment(2)).unwrap();

    let log = rig.open();
    commit_each(&log, "b=1");

    assert_eq!(names(&rig, ".log"), ["0-2-1.log", "2.log"]);
    assert_eq!(rig.disk.contents(rewritten(&rig)), before);
}
