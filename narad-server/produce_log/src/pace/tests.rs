//! The rule of the module comment, as tables.

use std::{sync::Arc, time::Duration};

use narad_core::{
    format::Offset,
    identity::Incarnation,
    plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced},
};

use super::{wait::Wait, way::Bundling, *};
use crate::ProduceLogOptions;

const KIB: usize = 1 << 10;
const MS: Duration = Duration::from_millis(1);
const TICK: Duration = Duration::from_nanos(1);
const TOPIC: Incarnation = Incarnation::new(1);

#[test]
fn the_way_follows_the_size_and_the_other_traffic() {
    let alone = |backlog| Some(Lone { backlog, is_resting: false });
    let resting = |backlog| Some(Lone { backlog, is_resting: true });
    let log = Way::default();
    let lone = Way { tries_lone: true, ..log };
    let bulk = Way { tries_bulk: true, ..log };

    for (bytes, has_one_partition, finds, expected) in [
        (1, true, alone(0), lone),
        (1, true, alone(1), Way { awaits_copy: true, ..log }),
        (1, true, alone(2), log),
        (1, true, resting(0), log),
        (1, true, resting(1), log),
        (64 * KIB - 1, true, None, log),
        (64 * KIB, true, None, bulk),
        (64 * KIB, false, None, log),
        (64 * KIB, true, alone(0), Way { tries_bulk: true, ..lone }),
        (64 * KIB + 1, true, alone(0), bulk),
        (2048 * KIB, true, resting(0), bulk),
        (2048 * KIB + 1, true, alone(0), log),
    ] {
        assert_eq!(way(bytes, has_one_partition, finds), expected, "{bytes} {has_one_partition} {finds:?}");
    }
}

#[test]
fn small_requests_of_a_crowd_share_a_bundle() {
    let leaves = Bundling { joins: false, stays_open: false };
    let opens = Bundling { joins: false, stays_open: true };
    let joins = Bundling { joins: true, stays_open: true };
    let fills = Bundling { joins: true, stays_open: false };

    for (bytes, may_share, open, crowd, expected) in [
        (1, true, 0, 7, leaves),
        (1, true, 0, 8, opens),
        (4 * KIB, true, 1, 0, joins),
        (4 * KIB + 1, true, 1, 8, leaves),
        (1, false, 1, 8, leaves),
        (1, true, 20, 8, joins),
        (1, true, 21, 8, fills),
        (1, true, 30, 64, joins),
        (1, true, 31, 64, fills),
        (1, true, 126, 1000, joins),
        (1, true, 127, 1000, fills),
    ] {
        assert_eq!(bundling(bytes, may_share, open, crowd), expected, "{bytes} {may_share} {open} {crowd}");
    }
}

#[test]
fn a_bundle_waits_while_it_grows_for_a_millisecond() {
    for (has_grown, waited, expected) in [(true, MS - TICK, true), (true, MS, false), (false, TICK, false)] {
        assert_eq!(bundle_waits(has_grown, waited), expected, "{has_grown} {waited:?}");
    }
}

#[test]
fn a_crowd_rises_at_once_and_falls_slowly() {
    for (crowd, requests, expected) in [(0, 100, 100), (128, 1, 126), (8, 1, 7)] {
        assert_eq!(crowd_after(crowd, requests), expected, "{crowd} {requests}");
    }
}

#[test]
fn direct_commits_have_time_limits() {
    assert_eq!([MS, MS + TICK].map(may_borrow_thread), [true, false]);
    assert_eq!([0, 2_000_000].map(bulk_time), [50 * MS, 150 * MS]);
}

/// Returns the arrivals after one message at the time 0, and then one bundle at `now`.
fn arrivals(messages: u32, requests: usize, now: Duration) -> Arrivals {
    let mut arrivals = Arrivals::default();
    let first_end = Offset::from(1u32);
    let end = Offset::from(1 + messages);
    arrivals.note(Offset::ZERO..first_end, 1, first_end, Duration::ZERO);
    arrivals.note(first_end..end, requests, end, now);
    arrivals
}

#[test]
fn a_lane_lingers_for_a_crowd_and_takes_leisure_after_any_shared_commit() {
    let at_once = Wait { linger: Duration::ZERO, takes_leisure: false };
    let leisure = Wait { takes_leisure: true, ..at_once };
    let both = Wait { linger: 7 * MS, ..leisure };
    let options = ProduceLogOptions { linger: 7 * MS, ..Default::default() };

    for (messages, requests, now, others_commit, expected) in [
        (1, 1, MS, true, at_once),
        (2, 1, 100 * MS, true, both),
        (7, 1, MS, false, at_once),
        (7, 2, MS, false, leisure),
        (8, 1, 5 * MS, false, both),
        (8, 1, 5 * MS + TICK, false, at_once),
    ] {
        let company = arrivals(messages, requests, now).company(TOPIC, others_commit, now);

        assert_eq!(wait(company, &options, now), expected, "{messages} {requests} {now:?} {others_commit}");
    }
}

#[test]
fn a_linger_that_ends_in_silence_hides_the_crowd_for_a_while() {
    for (silence, is_idle, later, crowd) in [
        (5 * MS, true, 50 * MS - TICK, 0),
        (5 * MS, true, 50 * MS, 8),
        (5 * MS, false, TICK, 8),
        (4 * MS, true, TICK, 8),
    ] {
        let mut arrivals = arrivals(8, 1, MS);

        arrivals.note_linger(10 * MS, is_idle, MS + silence);

        let company = arrivals.company(TOPIC, false, MS + silence + later);
        assert_eq!(company, Company { crowd, is_busy: true }, "{silence:?} {is_idle} {later:?}");
    }
}

/// Waits a millisecond for each message of the crowd.
#[derive(Debug)]
struct ByCrowd;

impl SyncPolicy for ByCrowd {
    fn name(&self) -> &str {
        "by-crowd"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::Now
    }

    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        CommitWait::of(MS * commit.crowd as u32)
    }
}

#[test]
fn a_sync_policy_sets_the_linger() {
    let options = ProduceLogOptions { sync: Some(Arc::new(ByCrowd)), ..Default::default() };

    for (crowd, linger) in [(0, Duration::ZERO), (1, MS), (5000, CommitWait::LONGEST)] {
        let expected = Wait { linger, takes_leisure: crowd > 0 };
        assert_eq!(wait(Company { crowd, is_busy: false }, &options, MS), expected);
    }
}

#[test]
fn a_lane_defers_only_beyond_the_share_of_its_topic() {
    for (parallel_commits, due, expected) in [(16, 14, 0), (16, 15, 7), (1, 0, 0), (1, 1, 7)] {
        let options = ProduceLogOptions { parallel_commits, defer_for: 7 * MS, ..Default::default() };

        assert_eq!(deferral(due, &options), expected * MS, "{parallel_commits} {due}");
    }
}

#[test]
fn messages_in_memory_end_the_leisure() {
    let options = ProduceLogOptions { memory_records: 1600, memory_bytes: 64 << 20, ..Default::default() };

    for (held, of_lane, of_all) in [
        (Held { records: 99, bytes: 512 * KIB - 1 }, false, false),
        (Held { records: 1, bytes: 512 * KIB }, true, false),
        (Held { records: 100, bytes: 1 }, true, false),
        (Held { records: 799, bytes: (32 << 20) - 1 }, true, false),
        (Held { records: 800, bytes: 1 }, true, true),
        (Held { records: 1, bytes: 32 << 20 }, true, true),
    ] {
        assert_eq!(held.hurries_lane(&options), of_lane, "{held:?}");
        assert_eq!(held.hurries_all(&options), of_all, "{held:?}");
    }
}
