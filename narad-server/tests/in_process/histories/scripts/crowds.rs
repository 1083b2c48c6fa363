//! Very many waiting messages, and very many groups.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, Consume, DeliverTime, Exceeded, GroupStart, Message, NewTopic, Topic,
};
use serde_json::json;

use super::setup::ON_A_DISK;
use crate::histories::{
    history::{History, Patience},
    operators::settings,
    run,
};

/// A topic for what is too large for the model.
const CROWDED: &str = "crowded";

fn due_tomorrow() -> Message {
    let deliver = Some(DeliverTime::After(Duration::from_secs(86_400)));
    Message { payload: "late".into(), deliver, ..Message::default() }
}

impl History {
    /// Produces a message behind those that wait, and consumes until it comes.
    async fn get_urgent_message_through(&self) {
        let session = self.machine.session();
        let urgent = Message { payload: "urgent".into(), ..Message::default() };
        session.producer(CROWDED).unwrap().produce(urgent).await.unwrap();
        let (patience, mut has_come) = (Patience::new(), false);
        while !has_come {
            patience.wait("waiting messages hold up another").await;
            let request = Consume { max: 100, max_bytes: 1 << 20, ..Consume::default() };
            let deliveries = session.consumer(CROWDED).unwrap().consume(request).await.unwrap();
            has_come = deliveries.iter().any(|one| one.record.payload.starts_with(b"urgent"));
        }
    }

    async fn create_crowded(&self, is_ordered: bool) -> Topic {
        let settings = settings(json!({"partitions": 1, "ordered": is_ordered, "retention": "forever"}));
        let new = NewTopic { name: CROWDED.to_owned(), settings, spread: Some(true), ..NewTopic::default() };
        self.machine.session().create_topic(new).await.unwrap()
    }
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

            history.note(format!("many messages wait, ordered: {is_ordered}"));
            history.get_urgent_message_through().await;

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
fn a_consumer_that_holds_up_a_long_line_of_one_key_makes_no_produce_fail() {
    run(ON_A_DISK, async |history| {
        history.machine.max_waiting_messages = Some(50);
        history.restart().await;
        history.create_crowded(true).await;
        let session = history.machine.session();
        let of_one_key = Message { key: "busy".into(), payload: "next".into(), ..Message::default() };
        // The group parks the messages after the first thousand.
        for count in [1000, 100] {
            session.producer(CROWDED).unwrap().produce_batch(vec![of_one_key.clone(); count]).await.unwrap();
        }
        history.get_urgent_message_through().await;

        let answer = session.producer(CROWDED).unwrap().produce(of_one_key).await;

        assert!(answer.is_ok(), "{answer:?}");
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
