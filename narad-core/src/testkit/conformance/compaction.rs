//! Conformance suite for the contract of `CompactionPolicy`.

use std::sync::Arc;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{SEED, at_once, calm, check, check_name, retention::cases};
use crate::{
    format::{Batch, Offset, RecordParts, records},
    plugin::{CompactionPolicy, CompactionView, Role},
};

/// Checks a compaction policy. `make` builds it, each time with the same configuration.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn compaction_policy(make: impl Fn() -> Arc<dyn CompactionPolicy>) {
    let policy = make();
    let other = make();
    let revision = policy.revision();
    let batch = odd_records();
    for record in records(batch.as_bytes()).flatten() {
        let input = || format!("the role of {record:?}");
        let [first, again, of_other] =
            [&policy, &policy, &other].map(|one| calm("2", input, || one.role(record)));
        check("2", first == again && first == of_other, || {
            format!("{} varies: {first:?}, {again:?}, {of_other:?}", input())
        });
        let is_keyless = matches!(&first, Role::State(key) | Role::Tombstone(key, _) if key.is_empty() && record.key.is_empty());
        check("2", !is_keyless, || {
            format!("{} is {first:?}, so it replaces all records without a key", input())
        });
    }
    for case in cases() {
        let ends = case.segments.iter().map(|segment| segment.end);
        for clean_below in ends.chain([Offset::ZERO]) {
            let mut view = CompactionView::new(case.now_ms, &case.segments, clean_below);
            for expires_ms in
                [None, Some(i64::MIN), Some(case.now_ms.saturating_add(1)).filter(|ms| *ms > case.now_ms)]
            {
                view.tombstone_expires_ms = expires_ms;
                let input = || format!("{view:?}");
                let [first, again, of_other] =
                    [&policy, &policy, &other].map(|one| calm("3", input, || one.decide(&view)));
                check("3", first == again && first == of_other, input);
                let has_work =
                    !view.clean_and_dirty().1.is_empty() || expires_ms.is_some_and(|ms| ms <= case.now_ms);
                check("4", has_work || first.is_none(), || {
                    format!("it wants a pass over a clean log: {view:?}")
                });
            }
        }
    }
    check_name("1", &policy, policy.name(), other.name());
    check("1", [policy.revision(), other.revision()] == [revision; 2], || "the revision changes".to_owned());
    at_once("5", move || records(batch.as_bytes()).flatten().for_each(|record| drop(policy.role(record))));
}

/// Returns records with keys and payloads that are null, empty, text and random bytes.
fn odd_records() -> Batch {
    let mut rng = StdRng::seed_from_u64(SEED);
    let random: Vec<Vec<u8>> = [1, 7, 300].map(|len| (0..len).map(|_| rng.random()).collect()).into();
    let texts = ["", "a", "a/b", "/", "{", "null", r#"{"id":1}"#].map(str::as_bytes);
    let values: Vec<_> =
        texts.into_iter().chain(random.iter().map(Vec::as_slice)).map(Some).chain([None]).collect();
    let mut batch = Batch::new();
    for (&key, &payload) in values.iter().flat_map(|key| values.iter().map(move |payload| (key, payload))) {
        let mut parts = RecordParts::new(b"", b"");
        parts.key = key;
        parts.payload = payload;
        batch.push_parts(parts);
    }
    batch
}
