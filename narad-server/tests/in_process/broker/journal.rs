//! The journal in a broker: what an answer promises, and what partitions that open slowly or are stuck do to a produce.

use std::{pin::pin, sync::Arc};

use narad_core::{
    disk::OsDisk,
    internal::testkit::{CallKind, Failure, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_server::broker::{
    BrokerError, ErrorKind, IdempotencyKey, Message, default_plugins,
    internal::backup::{BackupDir, BackupState, Manifest, restore, separate_topic},
};
use serde_json::json;
use test_support::http_support::config;

use crate::broker::simulated::{
    CHECKPOINT, HOUR, JOURNAL, SECOND, Simulated, hold, keyed, message, scrape, to, until,
};

const BACKLOG: &str = "narad_ingress_dispatch_backlog_records";
const FAILED: &str = "narad_ingress_wal_failed";
const TAIL_BYTES: &str = "narad_journal_tail_bytes";
const CHECKPOINT_AGE: &str = "narad_journal_checkpoint_age_seconds";
const SECRET: &str = "the address of a customer";

/// Starts a broker whose topic `t` has this many partitions.
async fn start(partitions: u32) -> Simulated {
    let narad = Simulated::start().await;
    narad.create("t", json!({"partitions": partitions, "codec": "none", "retention": "forever"})).await;
    narad
}

async fn try_put(narad: &Simulated, messages: Vec<Message>) -> Result<(), BrokerError> {
    narad.session.producer("t").unwrap().produce_batch(messages).await.map(drop)
}

/// Returns how many messages each partition of `t` has.
async fn ends(narad: &Simulated) -> Vec<u64> {
    narad.partitions("t").await.iter().map(|partition| partition.end().get()).collect()
}

async fn metric(narad: &Simulated, name: &str) -> f64 {
    let text = scrape(&narad.broker).await;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect(name)
}

/// Returns true if a file below `dir` contains `text`.
pub(crate) fn has(disk: &SimDisk, dir: &str, text: &str) -> bool {
    let files = disk.paths().into_iter().filter(|path| path.starts_with(dir));
    files.filter_map(|path| disk.contents(path)).any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_40_one_fsync_makes_the_messages_of_all_partitions_readable_and_durable() {
    let narad = start(8).await;
    let batch = |payload| Vec::from_iter((0..8).map(|partition| to(partition, payload)));
    try_put(&narad, batch("first")).await.unwrap();
    narad.disk.take_calls();

    try_put(&narad, batch("second")).await.unwrap();

    assert_eq!(narad.disk.count_on(CallKind::SyncData, "*.log"), 1);
    assert_eq!(narad.replayed("t").await, ["=first", "=second"].repeat(8));
    let narad = narad.lose_power().await.lose_power().await;
    assert_eq!(narad.replayed("t").await, ["=first", "=second"].repeat(8));
}

#[tokio::test]
async fn jn_24_a_process_that_stood_still_during_a_flush_refuses_no_message() {
    let narad = start(1).await;
    try_put(&narad, vec![to(0, "flushed")]).await.unwrap();
    let gate = hold(&narad.disk, CallKind::SyncData, "t/p00000/*.log");
    narad.clock.advance(CHECKPOINT);
    until(async || gate.arrived() > 0).await;
    narad.clock.advance(5 * SECOND);
    tokio::time::pause();

    let go_on = async {
        tokio::time::sleep(SECOND / 10).await;
        gate.open();
        until(async || !has(&narad.disk, "/data/journal", "flushed")).await;
        tokio::time::resume();
    };
    tokio::join!(try_put(&narad, vec![to(0, "next")]), go_on).0.unwrap();

    assert_eq!(narad.replayed("t").await, ["=flushed", "=next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_40_a_power_loss_at_any_call_keeps_a_request_with_its_key_or_neither() {
    let send = async |narad: &Simulated| {
        let key = IdempotencyKey::new("key", []).unwrap();
        let batch = vec![to(0, "a"), to(1, "b")];
        narad.session.producer("t").unwrap().idempotent(key).produce_batch(batch).await.map(drop)
    };
    for call in 1.. {
        let narad = start(2).await;
        for partition in 0..2 {
            narad.put_once("t", &format!("opens {partition}"), to(partition, "before")).await;
        }
        narad.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());

        let is_accepted = narad.while_time_passes(send(&narad)).await.is_ok();
        narad.disk.power_loss();
        let narad = narad.lose_power().await;

        let found = ends(&narad).await;
        assert!(found == [2, 2] || (found == [1, 1] && !is_accepted), "call {call}: {found:?}");
        send(&narad).await.unwrap();
        assert_eq!(narad.replayed("t").await, ["=before", "=a", "=before", "=b"], "call {call}");
        if is_accepted {
            return assert!(call > 1, "no call has failed");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_42_a_produce_waits_for_its_partition_to_open() {
    let (narad, gate) = (start(1).await, Gate::new());
    narad.disk.inject(Fault::hold(CallKind::List, &gate).named("t/p00000").onwards());
    let mut produce = pin!(narad.put("t", message("waits")));

    tokio::select! {
        () = &mut produce => panic!("it is answered before its partition is open"),
        () = until(async || gate.arrived() > 0) => {}
    }
    assert!(tokio::time::timeout(SECOND / 2, &mut produce).await.is_err(), "it does not wait");
    gate.open();
    produce.await;

    assert_eq!(ends(&narad).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_42_a_produce_whose_partition_does_not_open_is_refused_and_never_stored() {
    let (narad, gate) = (start(2).await, Gate::new());
    narad.disk.inject(Fault::hold(CallKind::List, &gate).named("t/p00000").onwards());

    let outcome = narad.while_time_passes(try_put(&narad, vec![to(0, "refused"), to(1, "refused")])).await;
    gate.open();

    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Unavailable);
    // The partition counts as failing until its open has ended.
    until(async || try_put(&narad, vec![to(0, "next")]).await.is_ok()).await;
    assert_eq!(narad.replayed("t").await, ["=next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_43_messages_without_a_key_pass_stuck_partitions_in_order_and_come_back() {
    let narad = start(3).await;
    try_put(&narad, vec![to(0, "accepted"), to(1, "accepted")]).await.unwrap();
    narad.fail_segments("t", 1);
    narad.make_stuck("t", 0).await;
    narad.while_time_passes(until(async || narad.broker.gauges().await.backlog == 2)).await;

    for number in 0..6 {
        narad.while_time_passes(narad.put("t", message(&number.to_string()))).await;
    }

    assert_eq!(ends(&narad).await, [1, 1, 6]);
    assert_eq!(narad.replayed("t").await, ["=accepted", "=accepted", "=0", "=1", "=2", "=3", "=4", "=5"]);
    narad.disk.clear_faults();
    narad.while_time_passes(until(async || narad.broker.gauges().await.backlog == 0)).await;
    let comes_back = async || {
        narad.put("t", message("later")).await;
        ends(&narad).await[..2].iter().all(|end| *end > 1)
    };
    narad.while_time_passes(until(comes_back)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_43_a_stuck_partition_refuses_a_whole_request_that_names_it_and_keeps_what_it_has() {
    let narad = start(2).await;
    narad.put("t", keyed("ann", "accepted")).await;
    let home = u32::from(ends(&narad).await[1] == 1);
    narad.make_stuck("t", home).await;

    for bound in [keyed("ann", "refused"), to(home, "refused")] {
        let outcome = narad.while_time_passes(try_put(&narad, vec![to(1 - home, "refused"), bound])).await;

        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Unavailable);
    }
    // Each checkpoint must carry the accepted message along.
    for _ in 0..3 {
        narad.clock.advance(CHECKPOINT);
        narad.put("t", to(1 - home, "beside")).await;
    }
    let narad = narad.lose_power().await;
    let found = ends(&narad).await;
    assert_eq!((found[home as usize], found[1 - home as usize]), (1, 3));
    assert!(narad.replayed("t").await.contains(&"ann=accepted".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_43_a_produce_outlasts_a_short_failure_of_its_partition() {
    let narad = start(1).await;
    let fault = narad.disk.inject(Fault::fail(CallKind::List, Failure::Io).named("t/p00000"));

    narad.while_time_passes(narad.put("t", to(0, "waits"))).await;

    assert_eq!(narad.disk.fired(fault), 1);
    assert_eq!(narad.drain("t", "").await, ["waits"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn po_01_a_produce_that_may_come_back_is_not_refused() {
    let large = "large".repeat(20_000);
    for (file, payload) in [("t/p00000/*.log", large.as_str()), (JOURNAL, "small")] {
        for failure in [Failure::Io, Failure::NoSpace] {
            let narad = start(2).await;
            narad.put("t", to(0, payload)).await;
            narad.disk.inject(Fault::fail(CallKind::SyncData, failure).named(file).onwards());
            narad.disk.inject(Fault::fail(CallKind::SetLen, Failure::ReadOnly).named(file).onwards());

            let error = narad.while_time_passes(try_put(&narad, vec![to(0, payload)])).await.unwrap_err();

            assert_eq!(error.kind(), ErrorKind::Failed, "{failure:?} of {file}: {error}");
            if file != JOURNAL {
                let next = narad.while_time_passes(try_put(&narad, vec![to(0, payload)])).await.unwrap_err();
                assert_eq!(next.kind(), ErrorKind::Unavailable, "it has reached no file: {next}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_44_metrics_show_the_tails_and_the_age_of_the_checkpoint() {
    let (disk, clock) = start(1).await.stop().await;
    // A sweep would flush.
    let narad = Simulated::start_sweeping(disk, clock, HOUR, |_| ()).await;
    narad.put("t", message(&"x".repeat(1000))).await;

    narad.clock.advance(10 * SECOND);

    assert!(metric(&narad, TAIL_BYTES).await >= 1000.0);
    assert_eq!(metric(&narad, CHECKPOINT_AGE).await, 10.0);
    assert_eq!(metric(&narad, BACKLOG).await, 0.0);
    narad.clock.advance(CHECKPOINT);
    until(async || metric(&narad, TAIL_BYTES).await + metric(&narad, CHECKPOINT_AGE).await == 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_44_metrics_and_readiness_tell_a_stuck_partition_from_a_failing_journal() {
    let narad = start(2).await;
    try_put(&narad, vec![to(0, "a"), to(0, "b"), to(1, "c")]).await.unwrap();

    narad.make_stuck("t", 0).await;

    assert_eq!((metric(&narad, BACKLOG).await, metric(&narad, FAILED).await), (2.0, 0.0));
    assert!(narad.degraded().await.contains("t/0: "));

    narad.disk.inject(Fault::fail(CallKind::Write, Failure::Io).named(JOURNAL).onwards());
    narad.while_time_passes(try_put(&narad, vec![to(1, "refused")])).await.unwrap_err();

    assert_eq!(metric(&narad, FAILED).await, 1.0);
    assert!(narad.degraded().await.contains("journal: "));

    narad.disk.clear_faults();
    narad.while_time_passes(until(async || try_put(&narad, vec![to(1, "d")]).await.is_ok())).await;
    narad.while_time_passes(until(async || narad.degraded().await.is_empty())).await;
    assert_eq!((metric(&narad, BACKLOG).await, metric(&narad, FAILED).await), (0.0, 0.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_48_a_backup_and_the_restore_of_one_topic_have_the_messages_of_a_stuck_partition() {
    let narad = start(1).await;
    narad.put("t", message(SECRET)).await;
    narad.make_stuck("t", 0).await;
    let backup = BackupDir { disk: Arc::new(SimDisk::new(seed())), dir: "/backup".into(), can_link: false };
    let target = backup.clone();
    narad.broker.set_backup_stores(move |_| Ok(target.clone()));

    narad.session.begin_backup("sim://backup").await.unwrap();
    let state = || narad.session.backups().unwrap().remove(0).state;
    until(async || state() != BackupState::Running).await;

    assert!(matches!(state(), BackupState::Done { .. }), "{:?}", state());
    let (manifest, dir) = (Manifest::read(&*backup.disk, &backup.dir).unwrap(), tempfile::tempdir().unwrap());
    restore(&backup, &manifest, |_| true, &OsDisk, dir.path()).unwrap();
    let segment = dir.path().join("topics/t/p00000/00000000000000000000.log");
    let copies =
        || String::from_utf8_lossy(&std::fs::read(&segment).unwrap_or_default()).matches(SECRET).count();
    assert_eq!(copies(), 0);
    Box::pin(separate_topic(default_plugins().unwrap(), (&config(dir.path())).into(), "t")).await.unwrap();
    assert_eq!(copies(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_22_the_journal_forgets_a_message_although_another_partition_is_stuck_or_nothing_comes() {
    for is_stuck in [false, true] {
        let narad = start(2).await;
        try_put(&narad, vec![to(0, "other"), to(1, SECRET)]).await.unwrap();
        assert!(has(&narad.disk, "/data/journal", SECRET));
        if is_stuck {
            narad.fail_segments("t", 0);
        }

        narad.clock.advance(CHECKPOINT);

        narad.while_time_passes(until(async || !has(&narad.disk, "/data/journal", SECRET))).await;
        let narad = narad.lose_power().await;
        assert_eq!(narad.replayed("t").await, ["=other".to_owned(), format!("={SECRET}")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_22_more_messages_pass_through_a_small_volume_than_it_holds() {
    let (disk, clock) = start(1).await.stop().await;
    disk.set_capacity(Some(disk.used_bytes() + (4 << 20)));
    let narad =
        Simulated::start_with(disk, clock, |settings| settings.storage.journal_bytes = 256 << 10).await;

    for _ in 0..10 {
        let topic = narad.create("passing", json!({"codec": "none"})).await;
        for _ in 0..32 {
            narad.put("passing", message(&"x".repeat(32 << 10))).await;
        }
        narad.session.delete_topic(&topic).await.unwrap();
    }

    assert_eq!(narad.degraded().await, "");
}
