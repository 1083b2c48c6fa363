//! An inspection goes on if an open log removes segments that it has listed.

use std::{ops::ControlFlow, sync::Arc};

use narad_compaction::ByKey;
use narad_core::{
    disk::{Disk, OpenMode},
    format::Batch,
    internal::inspect::{Inspected, inspect},
    log::Log,
    store::{Store, TopicSpec},
};

use crate::{
    common::codecs,
    store_support::{Bench, at, p, topic},
};

/// Gives each key a segment, and runs `change` when the inspection is at the first. Returns the offsets of the records.
fn inspected_beside(keys: &[u8], change: impl Fn(&Store, &TopicSpec, &Log)) -> Vec<u64> {
    let bench = Bench::new(1);
    let store = bench.open();
    let mut spec = topic("orders", 1);
    spec.segment_bytes = 100;
    spec.compaction = Some(Arc::new(ByKey::latest()));
    let log = store.log(&spec, p(0)).unwrap();
    for key in keys {
        log.commit(Batch::of(&[*key], &[7; 200])).unwrap();
    }
    let codecs = codecs();
    let mut offsets = Vec::new();
    inspect(&bench.disk, "/data/topics/orders/p00000".as_ref(), log.identity(), &codecs, &mut |found| {
        match found {
            Inspected::Record { record, .. } => {
                if offsets.is_empty() {
                    change(&store, &spec, &log);
                }
                offsets.push(record.offset.get());
            }
            Inspected::Segment { .. } | Inspected::Frame { .. } | Inspected::Removed { .. } => {}
            other => panic!("{other:?}"),
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    offsets
}

#[test]
fn an_inspection_goes_on_behind_a_trim() {
    let offsets = inspected_beside(b"abcde", |_, _, log| _ = log.trim(at(3)).unwrap());

    assert_eq!(offsets, [0, 3, 4]);
}

#[test]
fn an_inspection_beside_a_compaction_reports_each_kept_record_once() {
    let offsets = inspected_beside(b"abbbc", |store, spec, _| _ = store.compact(spec, p(0)).unwrap());

    assert_eq!(offsets, [0, 3, 4]);
}

#[test]
fn an_inspection_goes_on_if_the_segment_that_it_reads_is_removed_and_shrinks() {
    let bench = Bench::new(1);
    let store = bench.open();
    let mut spec = topic("orders", 1);
    spec.segment_bytes = 3 << 20;
    let log = store.log(&spec, p(0)).unwrap();
    for _ in 0..5 {
        log.commit(Batch::of(b"key", &vec![7; 1 << 20])).unwrap();
    }
    let first = "/data/topics/orders/p00000/00000000000000000000.log";
    let file = bench.disk.open(first.as_ref(), OpenMode::ReadWrite).unwrap();

    let mut offsets = Vec::new();
    inspect(&bench.disk, "/data/topics/orders/p00000".as_ref(), log.identity(), &codecs(), &mut |found| {
        match found {
            Inspected::Record { record, .. } => offsets.push(record.offset.get()),
            Inspected::Segment { .. } | Inspected::Frame { .. } => return ControlFlow::Continue(()),
            other => panic!("{other:?}"),
        }
        if offsets.len() == 1 {
            _ = log.trim(at(4)).unwrap();
            file.set_len(0).unwrap();
        }
        ControlFlow::Continue(())
    })
    .unwrap();

    assert_eq!(offsets, [0, 4]);
}
