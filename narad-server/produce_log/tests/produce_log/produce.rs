//! The promises of `produce`: every message reaches its partition, in order, whole, and is acknowledged only after a
//! sync.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use narad_core::{
    format::Headers,
    internal::testkit::{CallKind, Fault, Gate, seed},
    store::TopicSpec,
    testkit::SimDisk,
};
use narad_produce_log::{ProduceLogError, Staged};

use crate::support::{BOUND, ID, PRODUCE_LOG, message, open, quick, spawn, texts, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_message_reaches_its_partition_byte_for_byte() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    let payload: Vec<u8> = (0..=255).collect();
    let odd = Staged { payload: payload.clone().into(), ..message(2, "") };
    let keyless = Staged { key: Bytes::new(), payload: Bytes::new(), ..message(2, "") };
    produce_log.produce(vec![odd, keyless]).await.unwrap();
    let records = fake.wait_for("orders", ID, 2, 2).await;
    assert_eq!((&records[0].key[..], &records[0].payload[..]), (&b"k"[..], &payload[..]));
    assert_eq!((records[1].key.len(), records[1].payload.len()), (0, 0), "empty is not absent");
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_02_a_message_keeps_headers_create_time_and_what_is_null() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    let topic = Arc::new(TopicSpec::new("orders", ID, 3, Arc::new(narad_codecs::Zstd::default())));
    fake.set_topic(&topic);
    let headers = Headers::new([("tag", Some(&b"a"[..])), ("none", None), ("tag", Some(b"\xFF"))]).unwrap();
    let all = Staged { headers, created_at_ms: Some(17), ..message(0, "payload") };
    let null = Staged {
        null_key: true,
        key: Bytes::new(),
        null_payload: true,
        payload: Bytes::new(),
        ..all.clone()
    };
    let pinned = Staged { pinned: true, ..null.clone() };
    let large = Staged { payload: vec![7; 70_000].into(), ..all.clone() };
    let mut messages = vec![all, null, pinned, large];
    let encrypted = messages.clone().into_iter();
    messages.extend(encrypted.map(|message| Staged { encrypt_for: Some(Arc::clone(&topic)), ..message }));

    // Alone, a message goes straight to its partition.
    fake.answers_at_once();
    produce_log.produce(vec![messages[1].clone()]).await.unwrap();
    let direct = fake.wait_for("orders", ID, 0, 1).await;
    assert_eq!(fake.lookups(0), 0, "the dispatcher had nothing to do");
    // After a failure, the messages are read from the produce log again.
    fake.set_unavailable(0, true);
    produce_log.produce(messages.clone()).await.unwrap();
    until("a failed commit", || !produce_log.failing().is_empty()).await;
    fake.set_unavailable(0, false);
    let records = fake.wait_for("orders", ID, 0, 9).await;

    assert_eq!(records[0], direct[0]);
    for (record, message) in records.iter().zip([&messages[1]].into_iter().chain(&messages)) {
        let parts = record.parts();
        assert_eq!(parts.key, (!message.null_key).then_some(&*message.key));
        assert_eq!(parts.payload, (!message.null_payload).then_some(&*message.payload));
        assert_eq!((&record.headers, record.created_at_ms), (&message.headers, Some(17)));
    }
    assert_eq!(records.len(), 9);
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_one_call_and_of_calls_one_after_the_other_keep_their_order() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    produce_log.produce(Vec::new()).await.unwrap();
    for call in 0..20u32 {
        let messages = (0..50).map(|n| message(n % 3, format!("{call}-{n}"))).collect();
        produce_log.produce(messages).await.unwrap();
    }
    for partition in 0..3u32 {
        let expected: Vec<String> = (0..20)
            .flat_map(|call| (0..50).filter(move |n| n % 3 == partition).map(move |n| format!("{call}-{n}")))
            .collect();
        let records = fake.wait_for("orders", ID, partition, expected.len() as u64).await;
        assert_eq!(texts(&records), expected);
    }
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_is_not_answered_before_the_fsync_and_those_who_wait_share_the_next() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    produce_log.produce(vec![message(0, "first")]).await.unwrap();
    fake.wait_for("orders", ID, 0, 1).await;
    for partition in [0, 1] {
        fake.set_unavailable(partition, true);
    }
    let gate = Gate::new();
    let held = disk.inject(Fault::hold(CallKind::SyncData, &gate).named("*.log"));
    let early = {
        let produce_log = produce_log.clone();
        tokio::spawn(async move { produce_log.produce(vec![message(0, "early")]).await })
    };
    crate::support::until("the held fsync", || gate.arrived() == 1).await;
    let late: Vec<_> = (0..32)
        .map(|n| {
            let produce_log = produce_log.clone();
            tokio::spawn(async move { produce_log.produce(vec![message(1, n.to_string())]).await })
        })
        .collect();
    tokio::time::timeout(Duration::from_millis(50), async {
        while !late.iter().any(|task| task.is_finished()) && !early.is_finished() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect_err("no answer while the fsync runs");
    let syncs = || {
        disk.calls()
            .iter()
            .filter(|call| {
                call.kind == CallKind::SyncData && call.path.starts_with(PRODUCE_LOG) && call.is_on("*.log")
            })
            .count()
    };
    let before = syncs();
    disk.remove_fault(held);
    gate.open();
    early.await.unwrap().unwrap();
    for task in late {
        task.await.unwrap().unwrap();
    }
    assert!(syncs() - before <= 2, "32 messages took {} fsyncs", syncs() - before);
    produce_log.close(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_goes_away_hurts_no_other() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    let mut tasks = Vec::new();
    for n in 0..400u32 {
        let produce_log = produce_log.clone();
        let task =
            tokio::spawn(async move { produce_log.produce(vec![message(n % 2, n.to_string())]).await });
        if n % 3 == 0 {
            task.abort();
        }
        tasks.push((n, task));
    }
    let mut accepted = Vec::new();
    for (n, task) in tasks {
        match task.await {
            Ok(answer) => {
                answer.unwrap();
                accepted.push(n);
            }
            Err(gone) => assert!(gone.is_cancelled() && n % 3 == 0),
        }
    }
    produce_log.close(BOUND).await;
    let mut there: Vec<u32> =
        (0..2).flat_map(|p| fake.payloads("orders", ID, p)).map(|text| text.parse().unwrap()).collect();
    there.sort_unstable();
    assert!(there.windows(2).all(|pair| pair[0] < pair[1]), "each at most once");
    assert!(accepted.iter().all(|n| there.binary_search(n).is_ok()), "each accepted one is there");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_produce_log_has_dispatched_everything_and_takes_nothing() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    produce_log.produce((0..100).map(|n| message(0, n.to_string())).collect()).await.unwrap();
    produce_log.close(BOUND).await;
    assert_eq!(fake.payloads("orders", ID, 0).len(), 100);
    assert_eq!(produce_log.backlog(), 0);
    assert!(matches!(produce_log.produce(vec![message(0, "late")]).await, Err(ProduceLogError::Closed)));
    produce_log.close(BOUND).await;
}

#[tokio::test]
async fn a_request_whose_producer_has_gone_keeps_its_room_and_a_close_waits_for_it() {
    let (disk, gate, mut options) = (SimDisk::new(seed()), Gate::new(), quick());
    (options.pending_bytes, options.produce_wait) = (10, Duration::from_millis(10));
    let (produce_log, fake) = open(&disk, options).await;
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named("produce/*.log"));
    let gone = spawn(&produce_log, vec![message(0, "gone")]);
    until("the held fsync", || gate.arrived() == 1).await;
    gone.abort();

    let refused = tokio::time::timeout(BOUND, produce_log.produce(vec![message(0, "next")])).await;
    let mut close = pin!(produce_log.close(BOUND));
    assert!(close.as_mut().now_or_never().is_none());
    gate.open();
    close.await;

    assert!(matches!(refused, Ok(Err(ProduceLogError::Full))), "{refused:?}");
    assert_eq!(fake.payloads("orders", ID, 0), ["gone"]);
    assert!(produce_log.is_drained().await.unwrap());
}
