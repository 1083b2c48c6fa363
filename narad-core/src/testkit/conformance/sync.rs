//! Conformance suite for the contract of `SyncPolicy`.

use std::{sync::Arc, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{SEED, at_once, calm, check, check_name};
use crate::plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced};

/// How often a policy may postpone the sync of the same records before the suite concludes that it never syncs.
const PATIENCE: usize = 1_000;

/// Checks a sync policy. `make` builds it, each time with the same configuration.
///
/// It also checks the trait's usual mistake. A policy that asks for a delay must sync once the delay has passed. It
/// must not delay the sync forever, and a write in between must not delay it further.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn sync_policy(make: impl Fn() -> Arc<dyn SyncPolicy>) {
    sync_policy_with(make, []);
}

/// Like [`sync_policy`], and also asks the policy about these states, such as those around its thresholds.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn sync_policy_with(make: impl Fn() -> Arc<dyn SyncPolicy>, own: impl IntoIterator<Item = Unsynced>) {
    let (policy, other) = (make(), make());
    let sequence: Vec<_> = own.into_iter().chain(sequence()).collect();
    check_name("1", &policy, policy.name(), other.name());
    for &unsynced in &sequence {
        let input = || format!("{unsynced:?}");
        let decided = calm("1", input, || policy.decide(&unsynced));
        let again = calm("2", input, || other.decide(&unsynced));
        check("2", decided == again, || format!("{unsynced:?} gives {decided:?} and {again:?}"));
    }
    for &unsynced in &sequence {
        keeps_its_time(&*make(), unsynced);
    }
    for extreme in extremes() {
        calm("4", || format!("{extreme:?}"), || make().decide(&extreme));
    }
    lets_commits_begin(&*make(), &*make());
    at_once("3", move || {
        for &unsynced in &sequence {
            policy.decide(&unsynced);
            policy.commit_wait(&NextCommit::new(unsynced.age, 2));
        }
    });
}

/// Asks for the waits of one log, whose commits follow each other without a pause.
fn lets_commits_begin(policy: &dyn SyncPolicy, other: &dyn SyncPolicy) {
    let mut now = Duration::ZERO;
    for crowd in [0, 1, 2, 4, 64, usize::MAX].into_iter().cycle().take(PATIENCE) {
        let commit = NextCommit::new(now, crowd);
        let wait = calm("6", || format!("{commit:?}"), || policy.commit_wait(&commit));
        check("6", wait.time <= CommitWait::LONGEST, || format!("{commit:?} is to wait {:?}", wait.time));
        now += wait.time;
    }
    let last = NextCommit::new(Duration::MAX, usize::MAX).after_fsyncs(u64::MAX);
    calm("6", || format!("{last:?}"), || other.commit_wait(&last));
}

/// Calls the policy again whenever the delay that it asked for has passed.
fn keeps_its_time(policy: &dyn SyncPolicy, first: Unsynced) {
    let mut unsynced = first;
    let mut due: Option<Duration> = None;
    for _ in 0..PATIENCE {
        let SyncDecision::Within(wait) = policy.decide(&unsynced) else { return };
        let asked_for = unsynced.age.saturating_add(wait);
        let due = *due.get_or_insert(asked_for);
        check("1 (the usual mistake)", asked_for <= due, || {
            format!("{unsynced:?} puts the sync off from age {due:?} to {asked_for:?}")
        });
        // Simulate one more write halfway through the delay, then the end of the delay, each with the matching age.
        let halfway = Unsynced::new(unsynced.bytes, unsynced.records, unsynced.age.saturating_add(wait / 2));
        if let SyncDecision::Within(wait) = policy.decide(&halfway) {
            let asked_for = halfway.age.saturating_add(wait);
            check("1 (the usual mistake)", asked_for <= due, || {
                format!("{halfway:?} puts the sync off from age {due:?} to {asked_for:?}")
            });
        }
        unsynced.age = asked_for;
    }
    check("1 (the usual mistake)", false, || format!("{first:?} is put off {PATIENCE} times"));
}

fn sequence() -> Vec<Unsynced> {
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut random = |_| {
        let bytes = 1_u64 << rng.random_range(0..30);
        let age = Duration::from_millis(rng.random_range(0..3_000));
        Unsynced::new(bytes, rng.random_range(1..=bytes), age)
    };
    let mut sequence: Vec<_> = (0..200).map(&mut random).collect();
    sequence.push(Unsynced::new(1, 1, Duration::ZERO));
    sequence
}

fn extremes() -> Vec<Unsynced> {
    let mut extremes = Vec::new();
    for bytes in [1, u64::MAX] {
        for records in [1, u64::MAX] {
            for age in [Duration::ZERO, Duration::from_nanos(1), Duration::MAX] {
                extremes.push(Unsynced::new(bytes, records, age));
            }
        }
    }
    extremes
}
