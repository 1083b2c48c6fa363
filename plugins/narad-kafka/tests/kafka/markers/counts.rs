//! Each count is the number of messages that a reader would get: CN-01 to CN-04.

use std::time::Duration;

use narad_broker::{
    ChildOf, Consume, GroupStart, Message, MessageCount, NewTopic,
    Outcome::{Abort, Commit},
    PartitionId, Redrive, Seek, SeekTo, TableChange, TopicEdit,
};
use serde_json::json;

use super::{PARTITION, drain, end, fill, plain, start, start_compacted, transaction, write};
use crate::{
    groups::requests::commit,
    rig::{Bed, PATIENCE, until},
};

const LAG: &str = "narad_consumer_lag_messages{topic=\"t\",partition=\"0\"}";
const AGE: &str = "narad_oldest_unconsumed_message_age_seconds{topic=\"t\",partition=\"0\"}";

#[track_caller]
fn exact(count: Option<MessageCount>) -> u64 {
    let count = count.unwrap();
    assert!(count.is_exact, "{count:?}");
    count.messages
}

async fn series(bed: &Bed, name: &str) -> Option<u64> {
    bed.metrics().await.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

async fn lag(bed: &Bed, group: &str) -> u64 {
    exact(bed.session.describe("t", None, Some(group)).await.unwrap().partitions[0].unread)
}

async fn slowest(bed: &Bed) -> Option<u64> {
    bed.session.activity(0).await.topics.iter().find(|one| &*one.topic == "t").unwrap().lag
}

fn seek(group: &str, to: SeekTo) -> Seek {
    let group = Some(group.to_owned()).filter(|name| !name.is_empty());
    Seek { group, partition: None, to, is_dry_run: true }
}

/// Checks each count of the topic `t`, which no group has read.
async fn assert_counts(bed: &Bed, expected: u64) {
    let session = &bed.session;
    // The first counts of a process must do their own reading.
    until(async || series(bed, LAG).await == Some(expected)).await;
    let report = session.describe("t", None, None).await.unwrap().partitions.remove(0);
    let topic = session.topic("t").await.unwrap();
    let counts = [
        ("messages", exact(report.messages)),
        ("lag", exact(report.unread)),
        ("activity", slowest(bed).await.unwrap()),
        ("queue", session.backlog("t", None).await.unwrap().visible),
        ("seek", session.seek("t", seek("", SeekTo::Latest)).await.unwrap()[0].skipped),
        ("purge", exact(session.purge_topic(&topic, true).await.ok())),
    ];
    assert!(counts.iter().all(|(_, count)| *count == expected), "not all are {expected}: {counts:?}");
}

/// Writes the offsets 0 to 11, with messages at 0, 1, 6, 7 and 9.
async fn five_among_transactions(bed: &Bed) {
    write(bed, &transaction(1, 1), 0, &["one", "two"]).await;
    end(bed, &transaction(1, 1), Commit).await;
    write(bed, &transaction(1, 2), 2, &["aborted", "also aborted"]).await;
    end(bed, &transaction(1, 2), Abort).await;
    plain(bed, "three").await;
    write(bed, &transaction(1, 3), 4, &["four"]).await;
    end(bed, &transaction(1, 3), Commit).await;
    write(bed, &transaction(1, 4), 5, &["five"]).await;
    end(bed, &transaction(1, 4), Commit).await;
    write(bed, &transaction(1, 5), 6, &["open"]).await;
}

async fn append(bed: &Bed, partition: u32, messages: impl Iterator<Item = Message>) {
    for some in Vec::from_iter(messages).chunks(100) {
        bed.session.producer("t").unwrap().append(PartitionId(partition), some.to_vec()).await.unwrap();
    }
}

fn message(key: usize) -> Message {
    Message { key: key.to_string().into(), payload: "x".into(), ..Message::default() }
}

#[tokio::test]
async fn cn_01_five_messages_among_transactions_count_as_five_also_after_a_crash_and_a_trim() {
    let bed = start().await;
    five_among_transactions(&bed).await;
    assert_counts(&bed, 5).await;

    let bed = bed.crash().await;
    assert_counts(&bed, 5).await;

    let topic = bed.session.topic("t").await.unwrap();
    bed.session.trim(&topic, PARTITION, 1.into()).await.unwrap();
    assert_counts(&bed, 4).await;

    end(&bed, &transaction(1, 5), Commit).await;
    assert_counts(&bed, 5).await;

    assert_eq!(exact(bed.session.purge_topic(&topic, false).await.ok()), 5);
    assert_counts(&bed, 0).await;
}

#[tokio::test]
async fn cn_01_a_purge_counts_the_messages_behind_an_open_transaction_too() {
    let bed = start().await;
    fill(&bed).await;

    let deleted = bed.session.purge_topic(&bed.session.topic("t").await.unwrap(), false).await.unwrap();

    assert_eq!((deleted.messages, deleted.is_exact), (3, false));
}

#[tokio::test]
async fn cn_01_a_move_of_any_group_and_the_lag_of_a_child_count_only_messages() {
    let bed = start().await;
    let parent = Some(ChildOf { parent: bed.session.topic("t").await.unwrap(), delay_ms: 3_600_000 });
    bed.session.create_topic(NewTopic { name: "child".into(), parent, ..NewTopic::default() }).await.unwrap();
    five_among_transactions(&bed).await;
    assert_eq!(drain(&bed.session, "done").await.unwrap().len(), 5);
    bed.session.consumer("t").unwrap().create_group("new", GroupStart::Earliest).await.unwrap();
    bed.client().await.commit(commit("g", &[("t", 0, 2)])).await;

    for (group, to, skipped, repeated) in [
        ("done", SeekTo::Earliest, 0, 5),
        ("new", SeekTo::Offset(7.into()), 3, 0),
        ("kafka:g", SeekTo::Latest, 3, 0),
        ("kafka:g", SeekTo::Earliest, 0, 2),
    ] {
        let request = Seek { partition: Some(PARTITION), ..seek(group, to) };
        let sought = bed.session.seek("t", request).await.unwrap()[0];
        assert_eq!((sought.skipped, sought.repeated, sought.is_exact), (skipped, repeated, true), "{group}");
    }
    until(async || bed.session.children("t").await.unwrap().1[0].lag.messages == 5).await;
}

#[tokio::test]
async fn cn_01_ten_thousand_messages_that_are_compacted_to_23_count_as_23_also_without_the_policy() {
    let (bed, topic) = start_compacted(json!("latest")).await;
    append(&bed, 0, (0..10_000).map(|number| message(number % 23))).await;
    assert_counts(&bed, 10_000).await;

    bed.session.compact(&topic).await.unwrap();
    let mut table = TableChange::default();
    table.set_compaction(None);
    bed.session.update_table(&topic, table, TopicEdit::default()).await.unwrap();

    assert_counts(&bed, 23).await;
    assert_counts(&bed.restart().await, 23).await;
}

#[tokio::test]
async fn cn_01_a_later_pass_lowers_a_count_that_was_exact() {
    let (bed, topic) = start_compacted(json!("latest")).await;
    for round in 0..2 {
        append(&bed, 0, (0..9).map(|number| message(number % 3))).await;
        assert_counts(&bed, 9 + 3 * round).await;

        bed.session.compact(&topic).await.unwrap();

        assert_counts(&bed, 3).await;
    }
}

#[tokio::test]
async fn cn_01_a_redrive_counts_only_for_its_group() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    bed.create_topic_with("t", json!({"partitions": 1, "dead_letter": "dead"})).await;
    plain(&bed, "job").await;
    drain(&bed.session, "other").await.unwrap();
    bed.client().await.commit(commit("g", &[("t", 0, 1)])).await;
    let failing = bed.session.consumer("t").unwrap().in_group("failing", GroupStart::Earliest);
    let leased = failing.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap();
    failing.reject(leased[0].receipt, None).await.unwrap();

    let letters = bed.session.consumer("dead").unwrap();
    until(async || letters.redrive(Redrive::up_to(1)).await.unwrap() == 1).await;

    until(async || lag(&bed, "failing").await == 1).await;
    assert_eq!([lag(&bed, "other").await, lag(&bed, "kafka:g").await], [0, 0]);
    assert_eq!(bed.session.backlog("t", None).await.unwrap().visible, 1);
}

#[tokio::test]
async fn cn_02_a_group_that_has_committed_each_message_of_a_transaction_has_the_lag_0_and_the_age_0() {
    let bed = start().await;
    write(&bed, &transaction(1, 1), 0, &["first", "last"]).await;
    end(&bed, &transaction(1, 1), Commit).await;

    bed.client().await.commit(commit("g", &[("t", 0, 2)])).await;
    bed.clock.advance(Duration::from_secs(60));

    let bed = bed.restart().await;
    until(async || series(&bed, LAG).await == Some(0)).await;
    assert_eq!(series(&bed, AGE).await, Some(0));
    assert_eq!(series(&bed, "narad_group_lag_messages{topic=\"t\",group=\"kafka:g\"}").await, Some(0));
    assert_eq!((lag(&bed, "kafka:g").await, slowest(&bed).await), (0, Some(0)));

    plain(&bed, "later").await;
    bed.clock.advance(Duration::from_secs(7));

    // The marker before it is a minute older.
    until(async || series(&bed, AGE).await == Some(7)).await;
}

#[tokio::test]
async fn cn_03_three_groups_that_lag_by_ten_in_different_partitions_have_the_slowest_lag_ten() {
    let bed = Bed::start().await;
    bed.create_topic("t", 3).await;
    for partition in 0..3 {
        let keyless = || Message { payload: "x".into(), ..Message::default() };
        append(&bed, partition, std::iter::repeat_with(keyless).take(10)).await;
    }

    for (group, partition) in [("a", 0), ("b", 1)] {
        bed.session.consumer("t").unwrap().create_group(group, GroupStart::Latest).await.unwrap();
        let partition = Some(PartitionId(partition));
        let rewind = Seek { partition, is_dry_run: false, ..seek(group, SeekTo::Earliest) };
        bed.session.seek("t", rewind).await.unwrap();
    }
    bed.client().await.commit(commit("c", &[("t", 0, 10), ("t", 1, 10), ("t", 2, 0)])).await;

    assert_eq!(slowest(&bed).await, Some(10));
}

#[tokio::test]
async fn cn_04_a_description_reads_a_part_of_a_long_log_and_the_next_one_goes_on() {
    let bed = start().await;
    let value = "x".repeat(1 << 19);
    for number in 0..20 {
        let transaction = transaction(1, u64::from(number) + 1);
        write(&bed, &transaction, number, &[&value]).await;
        end(&bed, &transaction, Commit).await;
    }

    let mut counts = Vec::new();
    for _ in 0..3 {
        let count = bed.session.describe("t", None, None).await.unwrap().partitions[0].messages.unwrap();
        counts.push((count.messages, count.is_exact));
    }

    assert!(matches!(counts[..], [(21..40, false), _, (20, true)]), "{counts:?}");
}
