//! Builds the policies from valid and invalid configurations.

use std::{sync::Arc, time::Duration};

use narad_core::{
    identity::LogIdentity,
    plugin::{NextCommit, PluginContext, Registry, RegistryError, SyncDecision, SyncPolicy, Unsynced},
};
use serde_json::{Value, json};

fn build(spec: Value) -> Result<Arc<dyn SyncPolicy>, RegistryError> {
    let mut registry = Registry::new();
    narad_sync_policies::register(&mut registry).unwrap();
    registry.build_sync(&spec, &PluginContext::new(LogIdentity::named("metrics")))
}

#[test]
fn a_name_is_enough() {
    for name in ["every-write", "adaptive", "never"] {
        assert_eq!(build(json!(name)).unwrap().name(), name);
    }
}

#[test]
fn the_logs_of_one_registry_take_turns_within_one_budget() {
    let mut registry = Registry::new();
    narad_sync_policies::register(&mut registry).unwrap();
    let spec = json!({ "name": "budget", "fsyncs_per_second": 200 });
    let logs = ["a", "b"]
        .map(|log| registry.build_sync(&spec, &PluginContext::new(LogIdentity::named(log))).unwrap());
    let wait = |log: usize, commit| logs.get(log % 2).unwrap().commit_wait(&commit).time;

    let waits: Vec<_> = (0..100).map(|log| wait(log, NextCommit::new(Duration::ZERO, 0))).collect();

    assert_eq!(waits.first(), Some(&Duration::ZERO), "an idle disk");
    assert!(waits.is_sorted_by(|one, next| *next >= *one + Duration::from_millis(5)), "{waits:?}");
    let later = Duration::from_secs(1);
    assert_eq!(wait(1, NextCommit::new(later, 64)), Duration::ZERO, "the slots have passed");
}

#[test]
fn other_fsyncs_use_up_the_budget_unless_the_disk_was_idle() {
    let policy = build(json!({ "name": "budget", "fsyncs_per_second": 200 })).unwrap();
    let wait = |seconds, fsyncs| {
        policy.commit_wait(&NextCommit::new(Duration::from_secs(seconds), 0).after_fsyncs(fsyncs)).time
    };

    assert_eq!(wait(3600, 3600), Duration::ZERO);
    assert!(wait(3600, 3700) >= Duration::from_millis(500));
}

#[test]
fn an_overload_of_the_budget_is_soon_forgotten() {
    let policy = build(json!({ "name": "budget", "fsyncs_per_second": 25 })).unwrap();
    let wait = |seconds| policy.commit_wait(&NextCommit::new(Duration::from_secs(seconds), 0)).time;

    let longest = (0..1000).map(|_| wait(0)).max();

    assert_eq!((longest, wait(2)), (Some(Duration::from_secs(1)), Duration::ZERO));
}

#[test]
fn a_budget_needs_a_number_that_a_broker_can_keep() {
    let refusal = |spec| build(spec).unwrap_err().to_string();
    assert!(refusal(json!("budget")).contains("fsyncs_per_second"));
    assert!(refusal(json!({ "name": "budget", "fsyncs_per_second": 24 })).contains("the least is 25"));
}

#[test]
fn limits_are_written_as_people_write_them() {
    let spec =
        json!({ "name": "adaptive", "share": 1, "min_wait": "2s", "max_wait": "1m", "max_unsynced": "1KiB" });
    let policy = build(spec).unwrap();
    let decide = |bytes| policy.decide(&Unsynced::new(bytes, 1, Duration::ZERO));
    assert_eq!(decide(1_023), SyncDecision::Within(Duration::from_secs(2)));
    assert_eq!(decide(1_024), SyncDecision::Now);
}

#[test]
fn limits_that_nothing_can_keep_to_are_refused_and_say_why() {
    for (keys, says) in [
        (json!({ "share": 0.0 }), "share is 0"),
        (json!({ "share": 1.1 }), "share is 1.1"),
        (json!({ "share": -0.1 }), "share is -0.1"),
        (json!({ "min_wait": "2s" }), "min_wait, 2s, is longer than max_wait, 1s"),
        (json!({ "max_unsynced": 0 }), "every-write"),
        (json!({ "max_wait": 1000 }), "\"1000s\""),
        (json!({ "max_unsynced": "lots" }), "not a size"),
        (json!({ "maxwait": "1s" }), "expected one of `share`, `min_wait`, `max_wait`, `max_unsynced`"),
    ] {
        let mut spec = keys.clone();
        spec.as_object_mut().unwrap().insert("name".to_owned(), json!("adaptive"));
        let refused = build(spec).unwrap_err().to_string();
        assert!(refused.contains(says), "{keys}: {refused}");
    }
    assert!(matches!(build(json!({ "name": "never", "share": 1 })), Err(RegistryError::Config { .. })));
}
