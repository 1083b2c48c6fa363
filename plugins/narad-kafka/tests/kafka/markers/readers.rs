//! What each kind of reader gets of open, aborted and committed transactions.

use std::time::Duration;

use narad_broker::{
    BrokerError, ChildOf, Consume, Created, DeliverTime, GroupStart, Message, NewTopic, Offset,
    Outcome::{Abort, Commit},
    ReadFrom, ReadLimits, ReadRun, Redrive, Replayed, Seek, SeekTo, Settle,
};
use serde_json::json;

use super::{
    NOTHING, PARTITION, committed, drain, end, fill, plain, run_of, stable, start, start_compacted,
    transaction, uncommitted, value, write,
};
use crate::rig::{Bed, PATIENCE, skip, until};

fn run_from(from: u32, wait: Duration) -> ReadRun {
    ReadRun { partition: PARTITION, from: from.into(), max: 100, max_bytes: 1 << 20, wait }
}

#[tokio::test]
async fn tx_10_reads_by_offset_end_at_the_stable_offset_and_pass_what_is_hidden() {
    let bed = start().await;
    fill(&bed).await;
    let consumer = bed.session.consumer("t").unwrap();

    let run = run_of(&bed.session, "t", false).await;
    let replayed = consumer.read_run(run_from(0, Duration::ZERO)).await.unwrap();

    assert_eq!(Vec::from_iter(run.records.iter().map(value)), ["committed", "plain"]);
    assert_eq!([run.next, run.stable, run.high_watermark].map(Offset::get), [6, 6, 8]);
    assert!(
        replayed.records == run.records && replayed.next == run.next && replayed.is_compacted(Offset::ZERO)
    );
    for (offset, behind) in [(0, 2), (3, 4), (4, 5)] {
        let hidden = consumer.replay(PARTITION, offset.into()).await;
        assert!(
            matches!(hidden, Err(BrokerError::Removed { next, .. }) if next.get() == behind),
            "{hidden:?}"
        );
    }
    for offset in [6, 7] {
        assert_eq!(consumer.replay(PARTITION, offset.into()).await.unwrap(), Replayed::PastTheEnd);
    }
}

#[tokio::test]
async fn tx_10_a_marker_wakes_each_kind_of_reader() {
    let bed = start().await;
    write(&bed, &transaction(1, 1), 0, &["value"]).await;
    let [by_lease, by_run, by_end] = [(); 3].map(|()| bed.session.consumer("t").unwrap());
    let from = [ReadFrom::new("t", PARTITION, Offset::ZERO)];

    let (leased, run, ends, runs, ()) = tokio::join!(
        by_lease.consume(Consume { wait: PATIENCE, ..Consume::default() }),
        by_run.read_run(run_from(0, PATIENCE)),
        by_end.wait_for_more(Vec::new(), PATIENCE),
        bed.session.read_here(&from, ReadLimits::new(1 << 20, PATIENCE)),
        async {
            skip(Duration::ZERO).await;
            end(&bed, &transaction(1, 1), Commit).await;
        }
    );

    assert_eq!(value(&leased.unwrap()[0].record), "value");
    assert_eq!(run.unwrap().records.len(), 1);
    assert_eq!(ends.unwrap().1, [(PARTITION, 2.into())]);
    assert_eq!(runs.unwrap()[0].as_ref().unwrap().records.len(), 1);
}

#[tokio::test]
async fn tx_10_a_follower_neither_waits_at_hidden_offsets_nor_takes_the_stable_offset_for_a_loss() {
    let bed = start().await;
    fill(&bed).await;
    let consumer = bed.session.consumer("t").unwrap();
    let ends =
        async |known: u32| consumer.wait_for_more(vec![Some(known.into())], Duration::ZERO).await.unwrap().1;

    assert_eq!(ends(0).await, [(PARTITION, 6.into())]);
    assert_eq!([ends(6).await, ends(8).await].concat(), []);
    assert_eq!(ends(9).await, [(PARTITION, 8.into())]);
    end(&bed, &transaction(3, 1), Abort).await;
    let run = tokio::time::timeout(PATIENCE, consumer.read_run(run_from(8, 2 * PATIENCE))).await;
    assert_eq!(run.unwrap().unwrap().next.get(), 9);
}

#[tokio::test]
async fn tx_10_a_search_by_time_finds_only_what_readers_get() {
    let bed = start().await;
    fill(&bed).await;
    bed.clock.advance(Duration::from_secs(1));
    let later_ms = bed.broker.unix_ms();
    write(&bed, &transaction(3, 1), 1, &["later"]).await;
    let consumer = bed.session.consumer("t").unwrap();
    let committed_at = async |ms| consumer.offset_at(PARTITION, ms).await.unwrap().offset.get();
    let created = async |ms| {
        let found = bed.session.find_created_here("t", PARTITION, Created::Since(ms)).await.unwrap();
        found.map(|found| found.offset.get())
    };

    assert_eq!([committed_at(0).await, committed_at(later_ms).await], [2, 6]);
    assert_eq!([created(0).await, created(later_ms).await], [Some(2), None]);
    end(&bed, &transaction(3, 1), Commit).await;
    assert_eq!((committed_at(later_ms).await, created(later_ms).await), (8, Some(8)));
}

#[tokio::test]
async fn tx_12_an_uncommitted_read_gets_all_but_the_markers() {
    let bed = start().await;
    fill(&bed).await;

    let run = run_of(&bed.session, "t", true).await;

    assert_eq!(uncommitted(&bed).await, ["aborted", "also aborted", "committed", "plain", "open", "waits"]);
    assert_eq!([run.next, run.stable, run.high_watermark].map(Offset::get), [8, 6, 8]);
    assert!(run.records.iter().all(|record| record.headers.is_empty()));
}

#[tokio::test]
async fn tx_14_a_group_settles_hidden_offsets_and_waits_behind_an_open_transaction() {
    for ordered in [false, true] {
        let bed = Bed::start().await;
        bed.create_topic("dead", 1).await;
        let settings =
            json!({"partitions": 1, "ordered": ordered, "dead_letter": "dead", "max_deliveries": 1});
        bed.create_topic_with("t", settings).await;
        fill(&bed).await;

        assert_eq!(drain(&bed.session, "g").await.unwrap(), ["committed", "plain"]);
        end(&bed, &transaction(3, 1), Abort).await;
        assert_eq!(drain(&bed.session, "g").await.unwrap(), ["waits"]);

        assert_eq!(bed.session.describe("t", None, Some("g")).await.unwrap().partitions[0].lag(), 0);
        assert_eq!(bed.session.bounds_here("dead", PARTITION).await.unwrap().end.get(), 0);
        let metrics = bed.metrics().await;
        for name in ["narad_group_dropped_messages", "narad_group_corrupt_skipped_total"] {
            assert!(metrics.contains(&format!("{name}{{topic=\"t\",group=\"g\"}} 0\n")), "{metrics}");
        }
    }
}

/// Leaves the default group and `g` before a marker, aborted records and their marker.
async fn stand_before_hidden_offsets(bed: &Bed) {
    plain(bed, "plain").await;
    write(bed, &transaction(1, 1), 0, &["open"]).await;
    let default = bed.session.consumer("t").unwrap();
    let first = default.consume(Consume::default()).await.unwrap().remove(0);
    default.settle(first.receipt, Settle::Ack).await.unwrap();
    assert_eq!(drain(&bed.session, "g").await.unwrap(), ["plain"]);
    end(bed, &transaction(1, 1), Abort).await;
    write(bed, &transaction(1, 2), 1, &["aborted"]).await;
    end(bed, &transaction(1, 2), Abort).await;
}

/// Adds a message, and behind it an aborted record and its marker.
async fn hide_behind_unread(bed: &Bed) {
    plain(bed, "unread").await;
    write(bed, &transaction(2, 1), 0, &["aborted"]).await;
    end(bed, &transaction(2, 1), Abort).await;
}

/// Requires what both groups have lost, and that `g` gets the next message.
async fn assert_lost(bed: &Bed, count: u64) {
    plain(bed, "next").await;
    bed.session.consumer("t").unwrap().consume(Consume::default()).await.unwrap();
    assert_eq!(drain(&bed.session, "g").await.unwrap(), ["next"]);
    let metrics = bed.metrics().await;
    for series in [
        "narad_group_dropped_messages{topic=\"t\",group=\"g\"}",
        "narad_consumer_dropped_messages{topic=\"t\",partition=\"0\"}",
    ] {
        assert!(metrics.contains(&format!("{series} {count}\n")), "{series}: {metrics}");
    }
}

#[tokio::test]
async fn tx_14_hidden_offsets_that_retention_deletes_are_no_loss() {
    for unread in [0, 1] {
        let bed = Bed::start().await;
        bed.create_topic_with("t", json!({"partitions": 1, "retention_ms": 3_600_000})).await;
        stand_before_hidden_offsets(&bed).await;
        for _ in 0..unread {
            hide_behind_unread(&bed).await;
        }
        let bed = bed.restart_sweeping().await;

        until(async || {
            bed.clock.advance(Duration::from_secs(60));
            bed.session.bounds_here("t", PARTITION).await.unwrap().is_empty()
        })
        .await;

        assert_lost(&bed, unread).await;
    }
}

#[tokio::test]
async fn tx_14_a_marker_that_a_group_reaches_while_retention_waits_is_no_loss() {
    let bed = Bed::start().await.restart_sweeping().await;
    let minute = Duration::from_secs(60);
    bed.create_topic_with("t", json!({"partitions": 1, "retention_ms": 3_600_000})).await;
    let deliver = Some(DeliverTime::After(50 * minute));
    let delayed = Message { payload: "delayed".into(), deliver, ..Message::default() };
    bed.session.producer("t").unwrap().append(PARTITION, vec![delayed]).await.unwrap();
    write(&bed, &transaction(1, 1), 0, &["committed"]).await;
    end(&bed, &transaction(1, 1), Commit).await;
    let default = || bed.session.consumer("t").unwrap();
    let consumers = [default(), default().in_group("g", GroupStart::Earliest)];
    bed.session.consumer("t").unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
    // The segment expires, and stays for its delayed message.
    for _ in 0..90 {
        bed.clock.advance(minute);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    for consumer in &consumers {
        for _ in 0..2 {
            let delivery = consumer.consume(Consume::default()).await.unwrap().remove(0);
            consumer.settle(delivery.receipt, Settle::Ack).await.unwrap();
        }
    }
    until(async || {
        bed.clock.advance(minute);
        bed.session.bounds_here("t", PARTITION).await.unwrap().is_empty()
    })
    .await;

    assert_lost(&bed, 0).await;
}

#[tokio::test]
async fn tx_14_hidden_offsets_that_a_trim_deletes_are_no_loss() {
    for unread in [0, 1] {
        let bed = start().await;
        stand_before_hidden_offsets(&bed).await;
        for _ in 0..unread {
            hide_behind_unread(&bed).await;
        }
        let end = bed.session.bounds_here("t", PARTITION).await.unwrap().end;

        bed.session.trim(&bed.session.topic("t").await.unwrap(), PARTITION, end).await.unwrap();

        assert_lost(&bed, unread).await;
    }
}

#[tokio::test]
async fn tx_14_hidden_offsets_are_no_loss_after_a_trim_and_a_crash() {
    let bed = start().await;
    stand_before_hidden_offsets(&bed).await;
    let end = bed.session.bounds_here("t", PARTITION).await.unwrap().end;

    bed.session.trim(&bed.session.topic("t").await.unwrap(), PARTITION, end).await.unwrap();

    assert_lost(&bed.crash().await, 0).await;
}

#[tokio::test]
async fn tx_14_a_group_that_begins_at_the_end_gets_all_of_an_open_transaction() {
    let bed = start().await;
    fill(&bed).await;
    let consumer = bed.session.consumer("t").unwrap();
    consumer.create_group("new", GroupStart::Latest).await.unwrap();
    consumer.create_group("moved", GroupStart::Earliest).await.unwrap();
    let seek =
        Seek { group: Some("moved".to_owned()), partition: None, to: SeekTo::Latest, is_dry_run: false };
    bed.session.seek("t", seek).await.unwrap();

    end(&bed, &transaction(3, 1), Commit).await;

    for group in ["new", "moved"] {
        assert_eq!(drain(&bed.session, group).await.unwrap(), ["open", "waits"]);
    }
}

#[tokio::test]
async fn tx_14_a_redrive_moves_only_committed_messages() {
    let bed = start().await;
    bed.create_topic("to", 1).await;
    fill(&bed).await;
    let mut redrive = Redrive::up_to(100);
    redrive.to = Some("to".into());

    bed.session.consumer("t").unwrap().redrive(redrive).await.unwrap();

    assert_eq!(
        Vec::from_iter(run_of(&bed.session, "to", true).await.records.iter().map(value)),
        ["committed", "plain"]
    );
}

#[tokio::test]
async fn tx_15_a_child_gets_committed_records_as_plain_ones() {
    let bed = start().await;
    let parent = Some(ChildOf { parent: bed.session.topic("t").await.unwrap(), delay_ms: 0 });
    let settings = serde_json::from_value(json!({"partitions": 1})).unwrap();
    bed.session
        .create_topic(NewTopic { name: "child".into(), parent, settings, ..NewTopic::default() })
        .await
        .unwrap();
    let has = async |bed: &Bed, expected: &[&str]| {
        bed.clock.advance(Duration::from_secs(1));
        let mut values = Vec::from_iter(run_of(&bed.session, "child", true).await.records.iter().map(value));
        values.dedup();
        values == expected
    };
    fill(&bed).await;
    until(async || has(&bed, &["committed", "plain"]).await).await;
    let bed = bed.restart().await;

    end(&bed, &transaction(3, 1), Commit).await;

    until(async || has(&bed, &["committed", "plain", "open", "waits"]).await).await;
    assert_eq!(bed.session.producers_here("child", PARTITION).await.unwrap(), []);
    assert_eq!(bed.session.topic("child").await.unwrap().transactions_since_ms(), None);
}

#[tokio::test]
async fn tx_16_an_aborted_record_replaces_nothing_and_is_removed_with_the_markers() {
    for policy in [json!("latest"), json!({"name": "latest", "versions": 2})] {
        let (bed, topic) = start_compacted(policy).await;
        plain(&bed, "a stays").await;
        write(&bed, &transaction(1, 1), 0, &["a is aborted", "a is aborted too"]).await;
        end(&bed, &transaction(1, 1), Abort).await;
        write(&bed, &transaction(1, 2), 2, &["b stays"]).await;
        end(&bed, &transaction(1, 2), Commit).await;

        let done = bed.session.compact(&topic).await.unwrap();

        assert_eq!(done.removed_records, 3, "all but the last marker");
        assert_eq!(uncommitted(&bed).await, ["a stays", "b stays"]);
        let counts = bed.session.count_messages("t", vec![PARTITION]).await.unwrap();
        assert_eq!(counts[0].map(|count| (count.messages, count.is_exact)), Some((2, true)));
    }
}

#[tokio::test]
async fn tx_16_a_pass_in_the_background_stays_below_the_stable_offset() {
    let (bed, _) = start_compacted(json!({"name": "latest", "max_delay": "1h"})).await;
    let bed = bed.restart_sweeping().await;
    plain(&bed, "a is replaced").await;
    plain(&bed, "a stays").await;
    write(&bed, &transaction(1, 1), 0, &["a is open"]).await;

    until(async || {
        bed.clock.advance(Duration::from_secs(600));
        uncommitted(&bed).await.len() < 3
    })
    .await;

    end(&bed, &transaction(1, 1), Abort).await;
    assert_eq!(committed(&bed).await, ["a stays"]);
}

#[tokio::test]
async fn tx_16_an_erase_waits_for_earlier_transactions_or_asks_for_a_retry() {
    let (bed, topic) = start_compacted(json!("latest")).await;
    write(&bed, &transaction(1, 1), 0, &["a is secret"]).await;
    let has_tombstones = async |count: usize| uncommitted(&bed).await.len() == 1 + count;

    let refusal = tokio::select! {
        refused = bed.session.erase(&topic, "a".into()) => refused.unwrap_err(),
        () = async { loop { skip(Duration::from_secs(1)).await } } => unreachable!(),
    };
    let (erased, ()) = tokio::join!(bed.session.erase(&topic, "a".into()), async {
        until(async || has_tombstones(2).await).await;
        end(&bed, &transaction(1, 1), Commit).await;
    });

    assert!(refusal.retry_after().is_some() && refusal.to_string().contains("still open"), "{refusal}");
    erased.unwrap();
    assert_eq!(uncommitted(&bed).await, [""]);
}

#[tokio::test]
async fn tx_16_an_erase_does_not_overlook_dead_letters_behind_an_open_transaction() {
    let bed = start().await;
    let settings = serde_json::from_value(json!({"partitions": 1, "dead_letter": "t"})).unwrap();
    let mut source = NewTopic { name: "source".into(), settings, ..NewTopic::default() };
    source.table.set_compaction(Some(&json!("latest")));
    let source = bed.session.create_topic(source).await.unwrap();
    write(&bed, &transaction(1, 1), 0, &["open"]).await;

    let refusal = tokio::select! {
        refused = bed.session.erase(&source, "a".into()) => refused.unwrap_err(),
        () = async { loop { skip(Duration::from_secs(1)).await } } => unreachable!(),
    };

    assert!(refusal.to_string().contains("still open in partition 0 of topic t"), "{refusal}");
    end(&bed, &transaction(1, 1), Commit).await;
    bed.session.erase(&source, "a".into()).await.unwrap();
}

#[tokio::test]
async fn tx_17_a_trim_deletes_open_records_and_the_transaction_ends_as_usual() {
    for (outcome, expected) in [(Commit, &["second", "plain"][..]), (Abort, &["plain"])] {
        let bed = start().await;
        write(&bed, &transaction(1, 1), 0, &["first", "second"]).await;
        plain(&bed, "plain").await;
        bed.session.trim(&bed.session.topic("t").await.unwrap(), PARTITION, 1.into()).await.unwrap();
        let bed = bed.crash().await;
        assert_eq!(stable(&bed).await, 1);
        assert_eq!(drain(&bed.session, "g").await.unwrap(), NOTHING);

        end(&bed, &transaction(1, 1), outcome).await;

        assert_eq!(drain(&bed.session, "g").await.unwrap(), expected);
    }
}

#[tokio::test]
async fn tx_17_retention_deletes_open_records_but_no_message_behind_them_that_is_not_due() {
    let bed = Bed::start().await.restart_sweeping().await;
    let minute = Duration::from_secs(60);
    bed.create_topic_with("t", json!({"partitions": 1, "retention_ms": 3_600_000})).await;
    write(&bed, &transaction(1, 1), 0, &["open"]).await;
    let delayed = Message {
        payload: "delayed".into(),
        deliver: Some(DeliverTime::After(50 * minute)),
        ..Message::default()
    };
    bed.session.producer("t").unwrap().append(PARTITION, vec![delayed]).await.unwrap();
    let begun_ms = bed.broker.unix_ms();

    until(async || {
        bed.clock.advance(minute);
        bed.session.bounds_here("t", PARTITION).await.unwrap().start.get() == 2
    })
    .await;

    assert!(bed.broker.unix_ms() - begun_ms >= 110 * 60_000, "an hour after it is due");
    end(&bed, &transaction(1, 1), Commit).await;
    assert_eq!(stable(&bed).await, 3);
}

#[tokio::test]
async fn tx_17_a_purge_deletes_open_records_too() {
    let (bed, topic) = start_compacted(json!("latest")).await;
    fill(&bed).await;
    drain(&bed.session, "g").await.unwrap();

    bed.session.purge_topic(&topic, false).await.unwrap();
    write(&bed, &transaction(3, 1), 1, &["rest"]).await;

    assert_eq!(drain(&bed.session, "g").await.unwrap(), NOTHING);
    end(&bed, &transaction(3, 1), Commit).await;
    assert_eq!(drain(&bed.session, "g").await.unwrap(), ["rest"]);
}

#[tokio::test]
async fn tx_18_operators_see_the_oldest_open_transaction() {
    let bed = start().await;
    fill(&bed).await;
    bed.clock.advance(Duration::from_secs(5));
    write(&bed, &transaction(1, 2), 2, &["younger"]).await;

    let report = bed.session.describe("t", None, None).await.unwrap().partitions.remove(0);
    let metrics = bed.metrics().await;

    let open = bed.session.open_transactions_here().await.unwrap();
    assert_eq!(
        Vec::from_iter(open.iter().map(|one| one.transaction.clone())),
        [transaction(3, 1), transaction(1, 2)]
    );
    assert_eq!((report.stable().get(), report.transaction.as_ref()), (6, open.first()));
    assert!(metrics.contains("narad_stable_offset{topic=\"t\",partition=\"0\"} 6\n"), "{metrics}");
    let age = "narad_open_transaction_age_seconds{topic=\"t\",partition=\"0\",producer=\"3\"} 5\n";
    assert!(metrics.contains(age), "{metrics}");
}
