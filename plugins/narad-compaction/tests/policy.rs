//! What the policies call each record, and when they want a pass.
#![allow(clippy::unwrap_used, missing_docs, reason = "a test")]

use std::{
    num::NonZeroU32,
    panic::catch_unwind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use narad_compaction::ByKey;
use narad_core::{
    format::{Batch, Headers, Offset, RecordParts, RecordRef},
    identity::LogIdentity,
    internal::records,
    plugin::{CompactionPolicy, CompactionView, PluginContext, Registry, Role, SegmentInfo},
    testkit::conformance,
};
use serde_json::json;

const HOUR: Duration = Duration::from_secs(3600);
const HOUR_MS: i64 = 3_600_000;

/// Returns segments of ten offsets each from `(bytes, hours since the first write, since the last)`. The last is active.
fn segments(all: &[(u64, i64, i64)]) -> Vec<SegmentInfo> {
    let segment = |(&(bytes, first, last), index): (&(u64, i64, i64), u32)| {
        let mut info = SegmentInfo::sealed(
            (10 * index).into(),
            (10 * index + 10).into(),
            bytes,
            -first * HOUR_MS,
            -last * HOUR_MS,
        );
        info.sealed = index as usize + 1 < all.len();
        info
    };
    all.iter().zip(0..).map(segment).collect()
}

fn decide(policy: ByKey, clean_below: u32, all: &[(u64, i64, i64)]) -> Option<u64> {
    policy.decide(&CompactionView::new(0, &segments(all), clean_below.into())).map(Offset::get)
}

#[test]
fn cp_01_both_keep_the_contract() {
    for policy in [
        ByKey::latest(),
        ByKey::tombstones().min_delay(HOUR),
        ByKey::last(NonZeroU32::MAX).max_delay(Duration::ZERO),
    ] {
        conformance::compaction_policy(|| Arc::new(policy));
    }
}

#[test]
fn cp_02_a_null_payload_is_a_tombstone_and_a_record_without_a_key_stays() {
    let mut batch: Batch = [("k", "v"), ("k", ""), ("", "v")].into_iter().collect();
    for key in [Some(&b"k"[..]), None] {
        let mut parts = RecordParts::new(b"", b"");
        parts.key = key;
        parts.payload = None;
        batch.push_parts(parts);
    }
    let roles = |policy: ByKey| {
        records(batch.as_bytes()).map(|record| policy.role(record.unwrap())).collect::<Vec<_>>()
    };
    let key = || b"k"[..].into();

    let tombstone = Role::Tombstone(key(), 24 * HOUR);
    assert_eq!(
        roles(ByKey::latest()),
        [Role::State(key()), Role::State(key()), Role::Keep, tombstone.clone(), Role::Keep]
    );
    assert_eq!(
        roles(ByKey::tombstones()),
        [Role::Event(key()), Role::Event(key()), Role::Keep, tombstone, Role::Keep]
    );
}

#[test]
fn cp_03_a_pass_runs_when_the_dirty_sealed_bytes_reach_the_clean_ones() {
    assert_eq!(decide(ByKey::latest(), 10, &[(100, 3, 2), (99, 2, 1), (500, 1, 0)]), None);
    assert_eq!(decide(ByKey::latest(), 10, &[(100, 3, 2), (100, 2, 1), (500, 1, 0)]), Some(20));
    assert_eq!(decide(ByKey::latest(), 0, &[(500, 1, 0)]), None, "the active segment waits");
}

#[test]
fn cp_03_a_pass_runs_when_a_dirty_record_is_max_delay_old() {
    assert_eq!(decide(ByKey::latest(), 10, &[(100, 900, 800), (1, 167, 0)]), None);
    assert_eq!(decide(ByKey::latest(), 10, &[(100, 900, 800), (1, 168, 0)]), Some(20));
}

#[test]
fn cp_03_young_records_are_spared_and_a_busy_segment_is_sealed_in_time() {
    let policy = ByKey::latest().min_delay(2 * HOUR).max_delay(5 * HOUR);

    assert_eq!(decide(policy, 0, &[(9, 4, 2), (9, 2, 1), (9, 1, 0)]), Some(10));
    assert_eq!(decide(policy, 0, &[(9, 5, 0)]), Some(1));
    assert_eq!(decide(policy, 1, &[(9, 6, 1), (9, 1, 0)]), None, "it is sealed, and still young");
    assert_eq!(decide(policy, 1, &[(9, 7, 2), (9, 2, 0)]), Some(10));
}

#[test]
fn cp_03_an_expired_tombstone_gets_a_pass_of_its_own_unless_one_comes_soon() {
    let all = segments(&[(100, 90, 80), (1, 1, 0)]);
    let decide = |clean_below: u32, hours_ago: i64| {
        let mut view = CompactionView::new(0, &all, clean_below.into());
        view.tombstone_expires_ms = Some(-hours_ago * HOUR_MS);
        ByKey::latest().decide(&view).map(Offset::get)
    };

    assert_eq!([decide(20, -1), decide(20, 0)], [None, Some(20)]);
    assert_eq!([decide(10, 23), decide(10, 24)], [None, Some(10)]);
}

#[test]
fn the_registry_builds_them_and_names_a_wrong_setting() {
    let mut registry = Registry::new();
    narad_compaction::register(&mut registry).unwrap();
    let context = PluginContext::new(LogIdentity::named("orders"));
    let build =
        |spec| registry.build::<dyn CompactionPolicy>(&spec, &context).map_err(|error| error.to_string());

    let built =
        build(json!({ "name": "tombstones", "min_delay": "1h", "max_delay": "2h", "tombstone_life": "3h" }));

    let expected = ByKey::tombstones().min_delay(HOUR).max_delay(2 * HOUR).tombstone_life(3 * HOUR);
    assert_eq!(format!("{:?}", built.unwrap()), format!("{expected:?}"));
    assert_ne!(expected.revision(), ByKey::tombstones().revision());
    assert_eq!(build(json!("latest")).unwrap().name(), "latest");
    assert!(build(json!({ "name": "latest", "min_delay": "8d" })).unwrap_err().contains("max_delay"));
    assert!(build(json!({ "name": "latest", "delay": "1h" })).unwrap_err().contains("tombstone_life"));
    let three = build(json!({ "name": "latest", "versions": 3 })).unwrap();
    assert_eq!(three.versions().get(), 3);
    conformance::compaction_revises(&*three, &ByKey::latest(), []);
    assert!(build(json!({ "name": "latest", "versions": 0 })).is_err());
    assert!(build(json!({ "name": "tombstones", "versions": 3 })).unwrap_err().contains("setting of latest"));
}

/// A mistake that the author of [`ByEntity`] can make.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Bug {
    None,
    AllAreState,
    EmptyEntity,
    UnwrapsText,
    UnwrapsNull,
    Remembers,
    KeepsTombstones,
}

/// Compacts by a header. A record that has it and no payload is a tombstone.
#[derive(Debug)]
struct ByEntity {
    header: &'static str,
    bug: Bug,
    has_seen_one: AtomicBool,
}

fn by_entity(header: &'static str, bug: Bug) -> Arc<dyn CompactionPolicy> {
    Arc::new(ByEntity { header, bug, has_seen_one: AtomicBool::new(false) })
}

impl CompactionPolicy for ByEntity {
    fn name(&self) -> &str {
        "by-entity"
    }
    fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r> {
        let value = record.headers.iter().find(|(name, _)| *name == self.header).map(|(_, value)| value);
        let entity = match (self.bug, value) {
            (Bug::AllAreState, _) => return Role::State(record.key.into()),
            (Bug::UnwrapsNull, Some(value)) => value.unwrap(),
            (Bug::UnwrapsText, Some(Some(value))) => str::from_utf8(value).unwrap().as_bytes(),
            (Bug::Remembers, Some(_)) if !self.has_seen_one.swap(true, Ordering::Relaxed) => {
                return Role::Keep;
            }
            (_, Some(Some(value))) => value,
            (_, None | Some(None)) => return Role::Keep,
        };
        match entity {
            [] if self.bug != Bug::EmptyEntity => Role::Keep,
            _ if record.null_payload => Role::Tombstone(entity.into(), HOUR),
            _ => Role::State(entity.into()),
        }
    }
    fn decide(&self, view: &CompactionView<'_>) -> Option<Offset> {
        ByKey::latest().decide(view).filter(|_| self.bug != Bug::KeepsTombstones)
    }
}

fn entities() -> [Batch; 1] {
    let headers = Headers::new([("entity", Some(&b"customer-1"[..]))]).unwrap();
    let mut record = RecordParts::new(b"key", b"moved");
    record.headers = headers.view();
    let mut batch = Batch::new();
    batch.push_parts(record);
    [batch]
}

#[test]
fn cp_01_the_suite_finds_each_planted_bug_with_one_record_of_the_author() {
    conformance::compaction_policy_with(|| by_entity("entity", Bug::None), entities());

    for (bug, expected) in [
        (Bug::AllAreState, "replaces all records without a key"),
        (Bug::EmptyEntity, "replaces all records without a key"),
        (Bug::UnwrapsText, "point 2 does not hold, it panicked"),
        (Bug::UnwrapsNull, "point 2 does not hold, it panicked"),
        (Bug::Remembers, "varies"),
        (Bug::KeepsTombstones, "leaves an expired tombstone"),
    ] {
        let suite = || conformance::compaction_policy_with(|| by_entity("entity", bug), entities());

        let found = catch_unwind(suite).unwrap_err().downcast::<String>().unwrap();

        assert!(found.contains(expected), "{bug:?}: {found}");
    }
}

#[test]
#[should_panic(expected = "have one revision, and give different roles")]
fn cp_01_the_suite_finds_a_setting_that_changes_roles_and_not_the_revision() {
    conformance::compaction_revises(
        &*by_entity("entity", Bug::None),
        &*by_entity("id", Bug::None),
        entities(),
    );
}
