//! The files of compaction and trim, built by hand from `docs/reference/format.md`. Users have such files, so they must
//! open for ever.

use std::{collections::BTreeMap, path::PathBuf};

use narad_core::{clock::Clock, log::Compacted};

use crate::{
    common::offset,
    disk::{DIR, Rig, sealed},
    keyed::{DAY, commit_each, latest, shown},
};

fn entry(parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&(body.len() as u32).to_be_bytes(), &body[..]].concat()
}

fn with_crc(parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&body[..], &crc_fast::crc32_iscsi(&body).to_be_bytes()].concat()
}

/// Returns what is left of `x=1 a=1 b=1 a=2 b` after a trim of the first record and a pass, all at `now_ms`.
fn files(now_ms: i64) -> BTreeMap<PathBuf, Vec<u8>> {
    let (now, day_ms) = (now_ms.to_be_bytes(), DAY.as_millis() as i64);
    let number = i64::to_be_bytes;
    let raw =
        [entry(&[&[4, 3], &now]), entry(&[&[2, 1], b"a", &now, b"2"]), entry(&[&[3, 2, 1], b"b", &now])];
    let raw = raw.concat();
    let marks =
        with_crc(&[&number(now_ms + day_ms), &number(1), &number(5), &now, &number(day_ms), b"latest"]);
    [
        (format!("{:020}-{:020}-{:020}.log", 0, 5, 1), sealed(8, 0, 5, raw.len() as u32, &raw)),
        (format!("{:020}.log", 5), Vec::new()),
        ("compaction".to_owned(), marks),
        ("start".to_owned(), with_crc(&[&number(1)])),
    ]
    .map(|(name, bytes)| (PathBuf::from(DIR).join(name), bytes))
    .into()
}

#[test]
fn cp_20_to_24_a_trim_and_a_pass_write_the_documented_bytes() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "x=1 a=1 b=1 a=2 b");

    log.trim(offset(1)).unwrap();
    log.compact_all().unwrap();

    let written = rig.files().into_iter().filter(|(path, _)| !path.ends_with("LOCK"));
    let written: BTreeMap<_, _> = written.filter_map(|(path, bytes)| Some((path, bytes?))).collect();
    assert_eq!(written, files(rig.clock.unix_ms()));
}

#[test]
fn cp_20_to_24_the_documented_bytes_open_with_their_start_and_their_marks() {
    let rig = Rig::new();
    files(rig.clock.unix_ms()).into_iter().for_each(|(path, bytes)| rig.disk.plant(path, bytes));

    let log = rig.open_with(latest());

    assert_eq!((log.oldest_offset(), shown(&log).as_str()), (offset(1), "3:a=2 4:b"));
    assert_eq!(log.compact().unwrap(), Compacted::default());
    commit_each(&log, "c=1");
    rig.clock.advance(DAY);
    log.compact_all().unwrap();
    assert_eq!(shown(&log), "3:a=2 5:c=1", "the tombstone's life counts from the stored mark");
}
