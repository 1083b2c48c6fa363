//! Short histories with fixed steps, for faults that few random ones meet.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, Consume, DeliverTime, Exceeded, GroupStart, Message, NewTopic, Topic,
};
use serde_json::json;

use crate::{
    history::{History, Patience},
    machine::Shape,
    model::{DEFAULT, ORDERS},
    operators::settings,
    run, run_on,
};

const ON_A_DISK: u64 = 0;
const WITH_A_BUCKET: u64 = 1;
/// A topic for what is too large for the model.
const CROWDED: &str = "crowded";

fn due_tomorrow() -> Message {
    let deliver = Some(DeliverTime::After(Duration::from_secs(86_400)));
    Message { payload: "late".into(), deliver, ..Message::default() }
}

impl History {
    async fn make_orders_local(&mut self) {
        while !self.model.topics[ORDERS].is_local {
            self.delete_topic(ORDERS).await;
            self.create_topic(ORDERS).await;
        }
    }

    async fn create_crowded(&self, is_ordered: bool) -> Topic {
        let settings = settings(json!({"partitions": 1, "ordered": is_ordered, "retention": "forever"}));
        let new = NewTopic { name: CROWDED.to_owned(), settings, ..NewTopic::default() };
        self.machine.session().create_topic(new).await.unwrap()
    }

    /// Gives `orders` one partition, consumers in the default group, no limit of deliveries, and a child without a delay.
    async fn make_orders_plain(&mut self) {
        loop {
            let partitions = self.machine.session().topic(ORDERS).await.unwrap().settings.partitions;
            let orders = &self.model.topics[ORDERS];
            if partitions == 1 && orders.uses_default_group && orders.max_deliveries == 0 {
                break;
            }
            self.delete_topic(ORDERS).await;
            self.create_topic(ORDERS).await;
        }
        while self.model.link_ms != Some(0) {
            self.attach_or_detach().await;
        }
    }

    async fn produce_with_a_key(&mut self) {
        let id = self.compose(Duration::ZERO, true);
        self.send(&[id]).await;
        self.catch_up().await;
    }
}

#[test]
fn the_first_idempotency_key_of_a_local_topic_survives_a_crash() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce().await;
        history.catch_up().await;
        history.produce_with_a_key().await;

        history.crash().await;

        history.resend().await;
    });
}

#[test]
fn idempotency_keys_work_after_a_restore_to_a_new_bucket() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce_with_a_key().await;
        history.back_up().await;

        history.restore_all().await;

        history.resend().await;
        history.produce_with_a_key().await;
    });
}

#[test]
fn a_topic_is_backed_up_before_and_after_its_move_to_the_bucket() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce_with_a_key().await;
        history.back_up().await;

        history.edit(ORDERS, json!({"durability": "shared"})).await.unwrap();

        history.back_up().await;
    });
}

#[test]
fn a_crash_right_after_the_move_to_the_bucket_repeats_no_local_message() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        let ids = [(); 3].map(|()| history.compose(Duration::ZERO, false));
        history.send(&ids).await;
        history.catch_up().await;
        history.edit(ORDERS, json!({"durability": "shared"})).await.unwrap();
        history.model.topic(ORDERS).is_local = false;

        history.machine.crash_keeping_the_disk().await;

        history.recover_from_crash().await;
    });
}

#[test]
fn the_metrics_forget_the_acks_that_a_restore_has_undone() {
    run(ON_A_DISK, async |history| {
        history.produce_with_a_key().await;
        history.back_up().await;
        history.drain(ORDERS, DEFAULT).await;
        history.restart().await;
        history.check_figures().await;

        history.restore_orders().await;

        history.check_figures().await;
    });
}

#[test]
fn a_loss_is_noticed_in_a_topic_that_was_restored_without_messages() {
    run(ON_A_DISK, async |history| {
        history.back_up().await;
        history.restore_orders().await;
        history.produce_with_a_key().await;

        history.lose_partition().await;
    });
}

#[test]
fn a_start_with_wrong_keys_leaves_no_trace_in_any_shard() {
    for shape in [Shape::Shards, Shape::Nodes] {
        run_on(shape, ON_A_DISK, async |history| {
            while !history.model.topics[ORDERS].is_encrypted {
                history.delete_topic(ORDERS).await;
                history.create_topic(ORDERS).await;
            }

            history.try_wrong_keys().await;

            history.produce().await;
            history.try_wrong_keys().await;
        });
    }
}

#[test]
fn a_local_topic_that_is_restored_under_the_name_of_an_empty_one_survives_a_restart() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce_with_a_key().await;
        history.back_up().await;
        history.delete_topic(ORDERS).await;
        // Without groups, the topic has no directory.
        let session = history.machine.session();
        let settings = settings(json!({"durability": "local"}));
        session
            .create_topic(NewTopic { name: ORDERS.to_owned(), settings, ..NewTopic::default() })
            .await
            .unwrap();

        history.restore_orders().await;

        history.restart().await;
        history.check_figures().await;
    });
}

#[test]
fn a_repeat_stores_the_message_that_a_restore_has_undone() {
    run(ON_A_DISK, async |history| {
        history.produce_with_a_key().await;
        history.back_up().await;
        history.produce_with_a_key().await;

        history.restore_orders().await;

        history.resend().await;
    });
}

#[test]
fn a_message_at_a_reused_offset_is_new_for_the_group_and_the_child() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.produce_with_a_key().await;
        history.produce_with_a_key().await;
        history.consume(ORDERS, DEFAULT, 10).await;

        history.lose_end_of_log().await;

        history.drain(ORDERS, DEFAULT).await;
    });
}

#[test]
fn a_message_at_a_reused_offset_inherits_neither_deliveries_nor_an_ack() {
    for is_acked in [false, true] {
        run(ON_A_DISK, async |history| {
            history.make_orders_plain().await;
            history.produce_with_a_key().await;
            history.produce_with_a_key().await;
            for _ in 0..3 {
                history.consume(ORDERS, DEFAULT, 10).await;
                history.pass(Duration::from_secs(60)).await;
            }
            if is_acked {
                history.drain(ORDERS, DEFAULT).await;
            }

            history.restart_without_last_frame(0).await;
            history.produce_with_a_key().await;
            history.restart().await;

            history.drain(ORDERS, DEFAULT).await;
        });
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
fn very_many_waiting_messages_hold_up_no_other() {
    run(ON_A_DISK, async |history| {
        let session = history.machine.session();
        let of_one_key = Message { key: "busy".into(), payload: "next".into(), ..Message::default() };
        for (is_ordered, waiting) in [(false, due_tomorrow()), (true, of_one_key)] {
            let topic = history.create_crowded(is_ordered).await;
            for _ in 0..105 {
                session.producer(CROWDED).unwrap().produce_batch(vec![waiting.clone(); 1000]).await.unwrap();
            }

            let urgent = Message { payload: "urgent".into(), ..Message::default() };
            session.producer(CROWDED).unwrap().produce(urgent).await.unwrap();

            let (patience, mut has_come) = (Patience::new(), false);
            while !has_come {
                patience.wait(&format!("waiting messages hold up another, ordered: {is_ordered}")).await;
                let request = Consume { max: 100, max_bytes: 1 << 20, ..Consume::default() };
                let deliveries = session.consumer(CROWDED).unwrap().consume(request).await.unwrap();
                has_come = deliveries.iter().any(|one| one.record.payload.starts_with(b"urgent"));
            }
            session.delete_topic(&topic).await.unwrap();
        }
    });
}

#[test]
fn a_delayed_message_past_the_limit_is_refused_with_the_cause() {
    run(ON_A_DISK, async |history| {
        history.machine.max_waiting_messages = Some(50);
        history.restart().await;
        history.create_crowded(false).await;
        let session = history.machine.session();
        session.producer(CROWDED).unwrap().produce_batch(vec![due_tomorrow(); 50]).await.unwrap();

        let error = session.producer(CROWDED).unwrap().produce(due_tomorrow()).await.unwrap_err();

        assert!(matches!(error, BrokerError::Quota(Exceeded::Waiting { most: 50, .. })), "{error}");
    });
}

#[test]
fn the_series_of_groups_are_bounded() {
    run(ON_A_DISK, async |history| {
        history.create_crowded(false).await;
        let session = history.machine.session();
        for name in (0..105).map(|number| format!("group-{number}")) {
            session.consumer(CROWDED).unwrap().create_group(&name, GroupStart::Earliest).await.unwrap();
        }

        let metrics = history.scrape().await;

        let series = format!("narad_group_inflight_size{{topic=\"{CROWDED}\"");
        assert_eq!(metrics.matches(series.as_str()).count(), 101, "100 groups, and one series for the rest");
    });
}
