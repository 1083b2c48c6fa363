//! Conformance suite for the contract of `CompactionPolicy`.

use std::sync::Arc;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{SEED, at_once, calm, check, check_name, ok, retention::cases};
use crate::{
    format::{Batch, Headers, Offset, RecordParts, RecordRef, records},
    plugin::{CompactionPolicy, CompactionView, Role},
};

/// Checks a compaction policy. `make` builds it, each time with the same configuration.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn compaction_policy(make: impl Fn() -> Arc<dyn CompactionPolicy>) {
    compaction_policy_with(make, []);
}

/// Like [`compaction_policy`], and also with the records of `batches`: as they are, and with an odd or no key, payload
/// or header. Use it if your policy looks at headers, or into payloads.
///
/// ```
/// # use std::sync::Arc;
/// # use narad_core::{format::{Batch, Headers, RecordParts}, plugin::CompactionPolicy, testkit::conformance};
/// # fn check(make: impl Fn() -> Arc<dyn CompactionPolicy>) -> Result<(), narad_core::Error> {
/// let headers = Headers::new([("entity", Some(&b"customer-1"[..]))])?;
/// let mut record = RecordParts::new(b"", b"moved");
/// record.headers = headers.view();
/// let mut batch = Batch::new();
/// batch.push_parts(record);
/// conformance::compaction_policy_with(make, [batch]);
/// # Ok(()) }
/// ```
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn compaction_policy_with(
    make: impl Fn() -> Arc<dyn CompactionPolicy>,
    batches: impl IntoIterator<Item = Batch>,
) {
    let policy = make();
    let other = make();
    let fixed = |policy: &dyn CompactionPolicy| (policy.revision(), policy.versions());
    let at_first = fixed(&*policy);
    let batch = odd_records(batches);
    let mut has_tombstones = false;
    for record in records(batch.as_bytes()).flatten() {
        has_tombstones |= matches!(role(&*policy, &*other, record), Role::Tombstone(..));
    }
    decisions(&*policy, &*other, has_tombstones);
    check_name("1", &policy, policy.name(), other.name());
    check("1", [fixed(&*policy), fixed(&*other)] == [at_first; 2], || {
        "the revision or the number of versions changes".to_owned()
    });
    at_once("5", move || records(batch.as_bytes()).flatten().for_each(|record| drop(policy.role(record))));
}

/// Checks that two configurations of a policy have different revisions if they keep different records. It tries the
/// records that [`compaction_policy_with`] would.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn compaction_revises(
    one: &dyn CompactionPolicy,
    other: &dyn CompactionPolicy,
    batches: impl IntoIterator<Item = Batch>,
) {
    if one.revision() != other.revision() {
        return;
    }
    check("1", one.versions() == other.versions(), || {
        format!("{one:?} and {other:?} have one revision, and keep different numbers of versions")
    });
    for record in records(odd_records(batches).as_bytes()).flatten() {
        check("1", one.role(record) == other.role(record), || {
            format!("{one:?} and {other:?} have one revision, and give different roles to {record:?}")
        });
    }
}

/// Checks point 2 for one record, and returns its role.
fn role<'r>(policy: &dyn CompactionPolicy, other: &dyn CompactionPolicy, record: RecordRef<'r>) -> Role<'r> {
    let input = || format!("the role of {record:?}");
    let [first, again, of_other] = [policy, policy, other].map(|one| calm("2", input, || one.role(record)));
    check("2", first == again && first == of_other, || {
        format!("{} varies: {first:?}, {again:?}, {of_other:?}", input())
    });
    let is_keyless = matches!(&first, Role::State(key) | Role::Tombstone(key, _) if key.is_empty() && record.key.is_empty());
    check("2", !is_keyless, || format!("{} is {first:?}, so it replaces all records without a key", input()));
    first
}

/// Checks points 3 and 4.
fn decisions(policy: &dyn CompactionPolicy, other: &dyn CompactionPolicy, has_tombstones: bool) {
    for case in cases() {
        let ends = case.segments.iter().map(|segment| segment.end);
        for clean_below in ends.chain([Offset::ZERO]) {
            let mut view = CompactionView::new(case.now_ms, &case.segments, clean_below);
            let is_clean = view.clean_and_dirty().1.is_empty();
            for expires_ms in [None, Some(i64::MIN), case.now_ms.checked_add(1)] {
                view.tombstone_expires_ms = expires_ms;
                let input = || format!("{view:?}");
                let [first, again, of_other] =
                    [policy, policy, other].map(|one| calm("3", input, || one.decide(&view)));
                check("3", first == again && first == of_other, input);
                let has_expired = expires_ms == Some(i64::MIN);
                check("4", !is_clean || has_expired || first.is_none(), || {
                    format!("it wants a pass over a clean log: {view:?}")
                });
                let must_pass = is_clean && has_expired && has_tombstones && !case.segments.is_empty();
                check("4", !must_pass || first.is_some(), || {
                    format!("it leaves an expired tombstone in an idle log: {view:?}")
                });
            }
        }
    }
}

/// Returns the records of `own` with their variants, and records without headers that have each odd key and payload.
fn odd_records(own: impl IntoIterator<Item = Batch>) -> Batch {
    let mut rng = StdRng::seed_from_u64(SEED);
    let random: Vec<Vec<u8>> = [1, 7, 300].map(|len| (0..len).map(|_| rng.random()).collect()).into();
    let texts = ["", "a", "a/b", "/", "{", "null", r#"{"id":1}"#].map(str::as_bytes);
    let values: Vec<_> =
        texts.into_iter().chain(random.iter().map(Vec::as_slice)).map(Some).chain([None]).collect();
    let mut batch = Batch::new();
    for own in own {
        for record in records(own.as_bytes()).flatten() {
            push_variants(record.parts(), &values, &mut batch);
        }
    }
    for &key in &values {
        for &payload in &values {
            batch.push_parts(RecordParts { key, payload, ..RecordParts::new(b"", b"") });
        }
    }
    batch
}

/// Adds `parts` as they are, and with each of `values` in place of the key, the payload and each header's value.
fn push_variants(parts: RecordParts<'_>, values: &[Option<&[u8]>], batch: &mut Batch) {
    batch.push_parts(parts);
    for &value in values {
        batch.push_parts(RecordParts { key: value, ..parts });
        batch.push_parts(RecordParts { payload: value, ..parts });
    }
    for (changed, _) in parts.headers.iter() {
        let others = || parts.headers.iter().filter(|(name, _)| *name != changed);
        for header in values.iter().map(|&value| Some((changed, value))).chain([None]) {
            let headers = ok("Headers::new", Headers::new(others().chain(header)));
            // An empty key of the policy's own is a mistake only in a record without a key.
            for key in [parts.key, None] {
                batch.push_parts(RecordParts { key, headers: headers.view(), ..parts });
            }
        }
    }
}
