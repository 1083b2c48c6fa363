//! MS-41: however many messages wait, they hold up no others, and past a limit no more delayed ones are accepted.

use narad_server::broker::{BrokerError, Exceeded, Message, Settle};
use serde_json::json;

use crate::broker::simulated::{HOUR, NOTHING, Simulated, after, keyed, message, text};

impl Simulated {
    /// Produces messages in batches.
    pub(crate) async fn put_all(&self, topic: &str, messages: Vec<Message>) {
        for batch in messages.chunks(1000) {
            self.session.producer(topic).unwrap().produce_batch(batch.to_vec()).await.unwrap();
        }
    }

    /// Consumes and acks until nothing comes. Returns the payloads.
    pub(crate) async fn drain_all(&self, topic: &str, group: &str) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let some = self.drain(topic, group).await;
            if some.is_empty() {
                return all;
            }
            all.extend(some);
        }
    }
}

fn numbers(range: impl Iterator<Item = usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_41_a_message_behind_very_many_delayed_ones_arrives() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put_all("t", vec![after(HOUR, "late"); 101_000]).await;

    narad.put("t", message("urgent")).await;

    for group in ["", "named"] {
        assert_eq!(narad.drain("t", group).await, ["urgent"], "{group:?}");
    }
    let (disk, _) = narad.stop().await;
    let stored =
        ["0", "1"].map(|slot| disk.contents(format!("/data/topics/t/p00000/consumer.details-{slot}")));
    assert!(stored.iter().flatten().all(|bytes| bytes.len() < 100_000), "a waiting message needs no entry");
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_41_delayed_messages_between_others_come_once_at_their_time_also_after_a_restart() {
    const COUNT: usize = 9000;
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    let pause = |number: usize| HOUR * u32::try_from(number % 3).unwrap();
    narad.put_all("t", (0..COUNT).map(|number| after(pause(number), &number.to_string())).collect()).await;
    let drain_sorted = async |narad: &Simulated, group| {
        let mut got = narad.drain_all("t", group).await;
        got.sort_by_key(|payload| payload.parse::<usize>().unwrap());
        got
    };
    let mut narad = narad;

    for hour in 0..3 {
        for group in ["", "named"] {
            assert!(
                drain_sorted(&narad, group).await == numbers((hour..COUNT).step_by(3)),
                "{hour} {group:?}"
            );
        }
        if hour == 1 {
            narad = narad.restart().await;
            assert_eq!(narad.drain("t", "named").await, NOTHING);
        }
        narad.clock.advance(HOUR);
    }

    assert_eq!(narad.partitions("t").await[0].lag(), 0);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_50_many_messages_of_one_key_keep_their_order_and_hold_up_no_other_key() {
    const COUNT: usize = 2200;
    let narad = Simulated::start().await;
    narad.create("t", json!({"ordered": true})).await;
    narad.put_all("t", (0..COUNT).map(|number| keyed("busy", &number.to_string())).collect()).await;
    narad.put("t", keyed("other", "other")).await;
    for group in ["", "named"] {
        assert_eq!(narad.take("t", group).await.iter().map(text).collect::<Vec<_>>(), ["0"]);
        let other = narad.take("t", group).await;
        assert_eq!(other.iter().map(text).collect::<Vec<_>>(), ["other"]);
        narad.settle("t", group, &other[0], Settle::Ack).await;
    }

    let narad = narad.restart().await;
    // The leases of the first messages end.
    narad.clock.advance(HOUR);

    for group in ["", "named"] {
        assert!(narad.drain_all("t", group).await == numbers(0..COUNT), "{group:?}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_41_past_the_limit_only_delayed_messages_are_refused_whatever_consumers_do() {
    let (disk, clock) = Simulated::start().await.stop().await;
    let narad = Simulated::start_with(disk, clock, |settings| settings.max_waiting_messages = Some(50)).await;
    narad.create("delayed", json!({})).await;
    narad.create("ordered", json!({"ordered": true, "visibility_timeout_ms": 86_400_000})).await;
    narad.put_all("delayed", vec![after(HOUR, "x"); 50]).await;
    narad.put_all("ordered", vec![keyed("k", "x"); 1100]).await;
    narad.take("ordered", "").await;
    narad.take("ordered", "").await;

    let error = narad.session.producer("delayed").unwrap().produce(after(HOUR, "x")).await.unwrap_err();
    assert!(matches!(error, BrokerError::Quota(Exceeded::Waiting { most: 50, .. })), "{error}");
    narad.put("delayed", message("at once")).await;
    narad.put("ordered", keyed("k", "x")).await;
    narad.put("ordered", after(HOUR, "x")).await;

    narad.clock.advance(HOUR);
    narad.put("delayed", after(HOUR, "x")).await;
    narad.stop().await;
}
