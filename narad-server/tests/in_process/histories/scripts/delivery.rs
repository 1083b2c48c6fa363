//! What is accepted, when it is delivered, and what wakes a consumer.

use std::time::Duration;

use narad_broker::Redrive;
use narad_bucket::testkit::Limits;
use narad_core::internal::testkit::{CallKind, Fault};
use narad_server::broker::{GroupStart, Message, NewTopic, PartitionId, Session, Settle};
use serde_json::json;

use super::setup::{FIRST, HOUR, ON_A_DISK, SECOND, WITH_A_BUCKET};
use crate::histories::{
    clients::GROUPS,
    history::{History, Patience},
    machine::Shape,
    model::{DEAD, DEFAULT, ORDERS},
    run, run_on,
};

impl History {
    async fn limit_in_flight(&mut self, most: usize) {
        self.edit(ORDERS, json!({"max_in_flight_per_partition": most})).await.unwrap();
        self.model.topic(ORDERS).max_in_flight = Some(most);
    }

    async fn add_dead_letter(&mut self) {
        self.produce_of("a").await;
        self.consume(ORDERS, DEFAULT, 1).await;
        self.settle(ORDERS, DEFAULT, self.leased(ORDERS, DEFAULT)[0], None).await;
        self.catch_up().await;
    }
}

async fn keep_shards_busy(session: &Session, topic: &'static str) {
    for partition in (0..3).cycle() {
        let message =
            Message { payload: "0".into(), partition: Some(PartitionId(partition)), ..Message::default() };
        let session = session.clone();
        tokio::spawn(async move { session.producer(topic).unwrap().produce(message).await });
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn text_is_accepted_again_once_the_schema_is_removed() {
    run(ON_A_DISK, async |history| {
        let id = history.compose(Duration::ZERO, false);
        history.sent[id as usize].message.payload = format!("text-{id}").into();
        history.set_or_remove_schema().await;
        assert!(history.send(&[id]).await.is_some());

        history.set_or_remove_schema().await;

        assert_eq!(history.send(&[id]).await, None);
        history.catch_up().await;
    });
}

#[test]
fn durations_end_on_time_after_the_clock_is_set_back() {
    run(ON_A_DISK, async |history| history.set_clock_back().await);
}

#[test]
fn nodes_with_a_slow_bucket_and_other_traffic_store_a_dead_letter_once() {
    run_on(Shape::Nodes, WITH_A_BUCKET, async |history| {
        history.make_orders_plain().await;
        history.edit(ORDERS, json!({"max_deliveries": 1})).await.unwrap();
        history.model.topic(ORDERS).max_deliveries = 1;
        let (bucket, mut slow) =
            (history.machine.cluster.as_ref().unwrap().bucket.clone(), Limits::default());
        slow.latency = Duration::from_millis(50);
        let session = history.machine.session();
        session.create_topic(NewTopic { name: "noise".to_owned(), ..NewTopic::default() }).await.unwrap();
        bucket.set_limits(slow);

        for _ in 0..5 {
            history.produce_of("a").await;
            history.consume(ORDERS, DEFAULT, 1).await;
            let release = Settle::Release { after: Duration::ZERO };
            history.settle(ORDERS, DEFAULT, history.leased(ORDERS, DEFAULT)[0], Some(release)).await;
            // The letter can be read after its own write to the bucket. Its sender waits for the next one too.
            tokio::select! {
                () = history.catch_up() => {}
                () = keep_shards_busy(&session, "noise") => {}
            }
            history.pass(60 * SECOND).await;
        }

        assert_eq!(history.model.topics[DEAD].records.len(), 5);
        bucket.set_limits(Limits::default());
    });
}

#[test]
fn a_redrive_leaves_the_dead_letter_that_arrives_while_it_reads() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.add_dead_letter().await;
        // The first letter leaves the cache, and the second one opens its log again.
        history.stop().await;
        history.machine.start().await;
        history.add_dead_letter().await;
        let partition = history.model.topics[DEAD].records.keys().next().unwrap().partition;
        let segments = format!("{DEAD}/p{partition:05}/*.log");
        let hang = history.machine.hang(|gate| Fault::hold(CallKind::Read, gate).named(segments).at(1));
        let (session, patience) = (history.machine.session(), Patience::new());
        let redrive =
            tokio::spawn(async move { session.consumer(DEAD).unwrap().redrive(Redrive::up_to(1000)).await });
        while hang.gate.arrived() == 0 {
            patience.wait("the redrive does not read from the disk").await;
        }

        history.add_dead_letter().await;
        drop(hang);

        assert_eq!(redrive.await.unwrap().unwrap(), 2, "a redrive moves what was there when it began");
        history.expect_redriven(2);
        history.check_figures().await;
    });
}

#[test]
fn a_reject_wakes_the_next_consumer_while_its_dead_letter_waits_for_the_disk() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.limit_in_flight(1).await;
        history.produce_of("a").await;
        history.produce_of("b").await;
        history.consume(ORDERS, DEFAULT, 1).await;
        let waiting = history.begin_to_wait(ORDERS, DEFAULT, 1).await;
        let hang = history.machine.hang(|gate| Fault::hold(CallKind::SyncData, gate).onwards());
        let disk_answers_after_the_wake = async {
            let patience = Patience::new();
            while !waiting.is_finished() {
                patience.wait("a rejected message keeps its place in flight").await;
            }
            drop(hang);
        };

        tokio::join!(history.settle(ORDERS, DEFAULT, FIRST, None), disk_answers_after_the_wake);

        history.end_wait(ORDERS, DEFAULT, waiting).await;
    });
}

#[test]
fn a_message_that_is_not_due_leaves_its_place_in_flight_to_the_next_consumer() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.limit_in_flight(1).await;
        let ids = [0, 0, 1, 0].map(|hours| history.compose(hours * HOUR, false));
        history.send(&ids).await;
        history.catch_up().await;
        history.consume(ORDERS, DEFAULT, 1).await;
        let first = history.begin_to_wait(ORDERS, DEFAULT, 2).await;
        let second = history.begin_to_wait(ORDERS, DEFAULT, 1).await;

        // The first consumer takes both new places, and can use only one.
        history.limit_in_flight(3).await;

        history.end_wait(ORDERS, DEFAULT, first).await;
        history.end_wait(ORDERS, DEFAULT, second).await;
    });
}

#[test]
fn the_lag_of_a_topic_with_only_named_groups_falls_as_they_consume() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.model.topic(ORDERS).uses_default_group = false;
        for group in GROUPS {
            history.create_group(ORDERS, group, GroupStart::Earliest).await;
        }
        history.produce_of("a").await;

        for group in GROUPS {
            history.drain(ORDERS, group).await;
            history.check_figures().await;
        }
    });
}
