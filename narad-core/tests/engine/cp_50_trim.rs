//! `Log::trim`.

use std::sync::Arc;

use narad_compaction::ByKey;
use narad_core::{Error, internal::peek};

use crate::{
    common::offset,
    disk::{DIR, Rig},
    keyed::{batch, commit_each, cut_at_each_call, names, shown, small},
};

fn seven() -> Rig {
    let rig = Rig::new();
    let log = rig.open_with(small());
    commit_each(&log, "a=0 b=1 c=2 d=3 e=4 f=5 g=6");
    log.close().unwrap();
    rig
}

#[test]
fn cp_50_a_trim_can_end_inside_a_segment_and_never_goes_back() {
    let rig = seven();
    let log = rig.open_with(small());

    assert_eq!(log.trim(offset(4)).unwrap().segments, 1);
    log.trim(offset(2)).unwrap();

    assert!(matches!(log.read(offset(3)), Err(Error::Expired { oldest, .. }) if oldest == offset(4)));
    assert_eq!(log.offset_at(0).unwrap().offset, offset(4));
    assert_eq!(log.offset_at(i64::MAX).unwrap().offset, offset(7));
    assert_eq!(names(&rig, ".log"), ["3.log", "6.log"]);
    log.close().unwrap();
    assert_eq!(peek(&rig.runtime, DIR.as_ref()).unwrap().oldest, offset(4));
    assert_eq!(shown(&rig.open()), "4:e=4 5:f=5 6:g=6");
}

#[test]
fn cp_50_a_trim_to_the_end_frees_everything_and_one_beyond_it_is_refused() {
    let rig = seven();
    let log = rig.open_with(small());

    assert!(matches!(log.trim(offset(8)), Err(Error::NotYet { .. })));
    assert_eq!(log.oldest_offset(), offset(0));
    log.trim(offset(7)).unwrap();

    assert_eq!((log.stats().bytes, names(&rig, ".log")), (0, vec!["7.log".to_owned()]));
    assert_eq!(log.commit(batch("h=7")).unwrap().start, offset(7));
}

#[test]
fn cp_50_the_power_can_go_at_each_call_of_a_trim() {
    for before in [4, 7] {
        cut_at_each_call(
            &seven(),
            small,
            |log| log.trim(offset(before)).is_ok(),
            |log, is_done, why| {
                let oldest = log.oldest_offset().get();
                assert!(oldest == before || oldest == 0 && !is_done, "{why}: {oldest}");
                assert_eq!(
                    log.records(offset(oldest)).map(Result::unwrap).count() as u64,
                    7 - oldest,
                    "{why}"
                );
                log.sweep(None).unwrap();
                assert!(log.segments().iter().all(|segment| segment.end > offset(oldest)), "{why}");
                assert_eq!(log.commit(batch("h=7")).unwrap().start, offset(7), "{why}");
            },
        );
    }
}

#[test]
fn cp_50_if_the_file_is_damaged_the_oldest_segment_counts() {
    let rig = seven();
    rig.open().trim(offset(4)).unwrap();
    rig.disk.alter(format!("{DIR}/start"), |bytes| bytes[7] ^= 1);

    assert_eq!(rig.open().oldest_offset(), offset(3));
    assert_eq!(rig.runtime.metrics().error_count("storage", "state_file"), 1);
}

#[test]
fn cp_50_a_pass_removes_the_trimmed_rest_of_a_segment() {
    let rig = Rig::new();
    let log = rig.open();
    log.set_compaction(Some(Arc::new(ByKey::latest()))).unwrap();
    commit_each(&log, "a=secret b=1");

    log.trim(offset(1)).unwrap();
    log.compact_all().unwrap();

    assert_eq!(shown(&log), "1:b=1");
    assert!(rig.files().values().flatten().all(|bytes| memchr::memmem::find(bytes, b"secret").is_none()));
}
