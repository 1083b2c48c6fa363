//! Fuzzes the recovery of a partition's consumer position from arbitrary state files. An offset is settled only if a
//! file says so and it is within the log. Saving a new position replaces the recovered one.

use std::{path::Path, time::Duration};

use bolero::{check, produce};
use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::{AheadSlots, ConsumerPosition, decode_consumer_offset},
    store::{Store, StoreOptions, TopicSpec},
};
use narad_fuzz::{
    dir_harm::DirHarm,
    directory::{Directory, Start, contents},
    rig::Rig,
};

use crate::inputs::{drawn, fixed_values};

const DATA: &str = "/data";
const PARTITION: &str = "/data/topics/orders/p00000";
const P: PartitionId = PartitionId(0);

#[test]
fn fuzz_position() {
    Start::all().for_each(|start| check_position(start, &[]));
    let harms = produce::<Vec<DirHarm>>().with().len(1usize..7);
    let inputs = (produce::<Start>(), harms);
    let target = |(start, harms): &(Start, Vec<DirHarm>)| check_position(*start, harms);
    fixed_values(&inputs, target);
    check!().with_generator(inputs).with_iterations(drawn()).for_each(target);
}

fn check_position(start: Start, harms: &[DirHarm]) {
    let mut directory = start.directory();
    harms.iter().for_each(|harm| harm.apply(&mut directory));
    check_directory(&directory);
}

pub fn check_directory(directory: &Directory) {
    let rig = Rig::new();
    directory.plant(&rig.disk, Path::new(PARTITION));
    let planted = contents(&rig.disk);

    let store = open(&rig);
    let stated = store.consumer_position(&spec(&rig), P).expect("a position");
    assert_eq!(stated, what_the_files_say(directory));
    let unchanged = planted.iter().all(|(path, bytes)| rig.disk.contents(path) == *bytes);
    assert!(unchanged, "a look at a position changes nothing");

    let Ok(log) = store.log(&spec(&rig), P) else {
        assert!(directory.has_segment_at_the_end_of_offsets());
        return;
    };
    let (oldest, end) = (log.oldest_offset(), log.high_watermark());
    let position = store.consumer_position(&spec(&rig), P).expect("a position");
    check_fit(&what_the_files_say(directory), &position, oldest, end);
    assert_eq!(store.consumer_position(&spec(&rig), P).expect("a position"), position, "asked twice");
    check_written(&rig, store, directory, further(&position, oldest, end));
}

/// Computes the position from the format's description: the larger frontier, and the offsets settled above it.
/// A valid `consumer.ahead` overrules a `consumer.offset` without a checksum.
fn what_the_files_say(directory: &Directory) -> ConsumerPosition {
    let levelled = directory.file("consumer.offset").and_then(decode_consumer_offset).flatten();
    let slots = AheadSlots::decode(directory.file("consumer.ahead").unwrap_or_default());
    let newest = slots.newest().map(|(_, record)| record.clone()).unwrap_or_default();
    let has_checksum = directory.file("consumer.offset").is_some_and(|bytes| bytes.len() > 8);
    let levelled = levelled.filter(|_| has_checksum || slots.newest().is_none());
    let frontier = levelled.max(newest.frontier);
    let acked = newest.acked.into_iter().filter(|offset| Some(*offset) > frontier).collect();
    ConsumerPosition { frontier, acked }
}

/// Checks that nothing beyond the log is settled, that everything before it is, and that the rest matches the files.
fn check_fit(stated: &ConsumerPosition, fitted: &ConsumerPosition, oldest: Offset, end: Offset) {
    assert!(fitted.acked.is_sorted_by(|a, b| a < b));
    assert!(fitted.acked.iter().all(|offset| Some(*offset) > fitted.frontier), "above the frontier");
    let is_settled = |position: &ConsumerPosition, at: Offset| {
        position.frontier.is_some_and(|frontier| at <= frontier) || position.acked.contains(&at)
    };
    let bounds =
        [stated, fitted].into_iter().flat_map(|position| position.frontier.iter().chain(&position.acked));
    let near = |at: &Offset| [at.get().wrapping_sub(1), at.get(), at.get() + 1];
    for at in bounds.chain([&oldest, &end]).flat_map(near).filter_map(Offset::new) {
        let expected = at < end && (at < oldest || is_settled(stated, at));
        assert_eq!(is_settled(fitted, at), expected, "{at} of {oldest}..{end}: {stated:?} became {fitted:?}");
    }
}

/// Returns a position that consumers could reach next.
fn further(position: &ConsumerPosition, oldest: Offset, end: Offset) -> ConsumerPosition {
    let next = position.frontier.map_or(oldest, |frontier| frontier.saturating_add(1));
    let Some(frontier) = Some(next).filter(|next| *next < end) else { return position.clone() };
    let above = [2, 3, 700].map(|by| frontier.saturating_add(by));
    ConsumerPosition { frontier: Some(frontier), acked: above.into_iter().filter(|at| *at < end).collect() }
}

/// Checks that a recorded position is read back after a close, whatever the files held before.
fn check_written(rig: &Rig, store: Store, directory: &Directory, position: ConsumerPosition) {
    store.record_position(&spec(rig), P, position.clone());
    rig.clock.advance(Duration::from_millis(100));
    store.tick();
    let closed = store.close();
    let is_blocked = |name| directory.0.contains_key(name) && directory.file(name).is_none();
    if is_blocked("consumer.ahead") || is_blocked("consumer.offset") {
        assert!(closed.is_err(), "what could not be written is said");
        return;
    }
    closed.expect("a close");
    drop(store);
    let store = open(rig);
    assert_eq!(store.consumer_position(&spec(rig), P).expect("a position"), position, "after a close");
    store.log(&spec(rig), P).expect("a log");
    assert_eq!(store.consumer_position(&spec(rig), P).expect("a position"), position, "in the log's bounds");
    store.close().expect("a close");
}

fn open(rig: &Rig) -> Store {
    Store::open(&rig.runtime, Path::new(DATA), StoreOptions::with_metadata()).expect("a store")
}

fn spec(rig: &Rig) -> TopicSpec {
    let options = rig.watch.options();
    let mut spec = TopicSpec::new("orders", Incarnation::new(1), 1, options.codec);
    spec.readable = options.readable;
    spec.segment_bytes = 1 << 20;
    spec
}
