//! A message that is never acked holds up only its own key, is not dropped, and makes no acked one come again.

use std::time::Duration;

use narad_server::broker::{BrokerError, Consume, Message, PartitionId, Settle};
use serde_json::json;

use crate::broker::simulated::{HOUR, NOTHING, SECOND, Simulated, keyed, message, text, until};

const GOOD: usize = 2500;
const GROUPS: [&str; 2] = ["", "named"];

fn good() -> Vec<Message> {
    (0..GOOD).map(|number| keyed(&(number % 50).to_string(), "good")).collect()
}

impl Simulated {
    /// Lets time pass until the stored details of the topic `t` contain `part`.
    async fn until_stored(&self, part: &str) {
        let has_it = |slot| {
            let bytes = self.disk.contents(format!("/data/topics/t/p00000/consumer.details-{slot}"));
            bytes.is_some_and(|bytes| String::from_utf8_lossy(&bytes).contains(part))
        };
        until(async || {
            self.clock.advance(SECOND / 10);
            tokio::time::sleep(SECOND / 50).await;
            has_it(0) || has_it(1)
        })
        .await;
    }

    async fn crash(self) -> Self {
        self.disk.crash_process();
        Self::start_on(self.disk.clone(), self.clock.clone()).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_gives_one_message_back_at_once_gets_all_others() {
    for (ordered, max) in [(false, 1), (false, 100), (true, 1), (true, 100)] {
        let narad = Simulated::start().await;
        narad.create("t", json!({"ordered": ordered})).await;
        narad.put("t", keyed("bad", "bad")).await;
        let followers = if ordered { 1500 } else { 0 };
        narad.put_all("t", vec![keyed("bad", "follower"); followers]).await;
        narad.put_all("t", good()).await;

        let (mut acked, mut failures) = (0, 0);
        while acked < GOOD {
            for delivery in
                narad.consumer("t", "").consume(Consume { max, ..Consume::default() }).await.unwrap()
            {
                let is_good = text(&delivery) == "good";
                assert!(is_good || text(&delivery) == "bad", "the key has lost its order");
                let how = if is_good { Settle::Ack } else { Settle::Release { after: Duration::ZERO } };
                narad.settle("t", "", &delivery, how).await;
                *(if is_good { &mut acked } else { &mut failures }) += 1;
            }
            assert!(failures < 50, "ordered {ordered}, max {max}: only {acked} others came");
        }

        let narad = narad.restart().await;
        let rest = narad.drain_all("t", "").await;
        assert_eq!((rest[0].as_str(), rest.len()), ("bad", 1 + followers));
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_message_that_takes_all_bytes_of_a_batch_lets_the_others_pass() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put_all("t", vec![message(&"bad".repeat(1000)), message("good"), message("good")]).await;

    let mut acked = 0;
    for _ in 0..10 {
        let request = Consume { max: 100, max_bytes: 1000, ..Consume::default() };
        for delivery in narad.consumer("t", "").consume(request).await.unwrap() {
            let is_good = text(&delivery) == "good";
            let how = if is_good { Settle::Ack } else { Settle::Release { after: Duration::ZERO } };
            narad.settle("t", "", &delivery, how).await;
            acked += usize::from(is_good);
        }
    }

    assert_eq!((acked, narad.drain("t", "").await.len()), (2, 1));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_behind_a_long_lease_go_on_and_survive_a_crash() {
    for (ordered, group) in [false, true].into_iter().flat_map(|ordered| GROUPS.map(|group| (ordered, group)))
    {
        let narad = Simulated::start().await;
        narad.create("t", json!({"ordered": ordered, "visibility_timeout_ms": 3_600_000})).await;
        narad.put("t", keyed("held", "held")).await;
        assert_eq!(narad.take("t", group).await.len(), 1);
        narad.put_all("t", good()).await;

        assert_eq!(narad.drain_all("t", group).await.len(), GOOD);
        // Details can name a message before they have its ack. Those that name this one have all earlier acks.
        narad.put("t", keyed("last", "last")).await;
        assert_eq!(narad.drain_all("t", group).await, ["last"]);
        narad.until_stored(&format!(",{}]]", GOOD + 2)).await;
        let narad = narad.crash().await;

        let mut again = narad.drain_all("t", group).await;
        again.retain(|text| text != "last");
        assert_eq!(again, ["held"], "ordered {ordered}, {group:?}");
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_beside_many_retries_are_stored_without_them() {
    let narad = Simulated::start().await;
    narad.create("t", json!({"visibility_timeout_ms": 3_600_000})).await;
    narad.put_all("t", good()).await;
    for _ in 0..GOOD / 100 {
        for delivery in narad.take("t", "failing").await {
            narad.settle("t", "failing", &delivery, Settle::Release { after: HOUR }).await;
        }
    }
    narad.until_stored(&format!("[{},1]", GOOD - 1)).await;

    narad.put("t", message("new")).await;
    assert_eq!(narad.drain_all("t", "sound").await.len(), GOOD + 1);
    narad.until_stored(&format!(r#""base":{}}}"#, GOOD + 1)).await;
    assert_eq!(narad.drain("t", "failing").await, ["new"]);
    narad.until_stored(&format!(r#""changed":[[{GOOD},{}]]"#, GOOD + 1)).await;
    let narad = narad.crash().await;

    for group in ["sound", "failing"] {
        assert_eq!(narad.drain("t", group).await, NOTHING, "{group}");
    }
    narad.clock.advance(HOUR);
    assert_eq!(narad.take_within("t", "failing", 10 * SECOND).await[0].deliveries, 2);
    assert_eq!(narad.drain_all("t", "failing").await.len(), GOOD - 100);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_ends_the_leases_of_its_messages_in_each_group() {
    let narad = Simulated::start().await;
    narad.create("dead", json!({})).await;
    let topic = narad.create("t", json!({"dead_letter": "dead"})).await;
    narad.put_all("t", vec![message("x"); 4]).await;
    let leased = [narad.take("t", GROUPS[0]).await, narad.take("t", GROUPS[1]).await];

    narad.session.trim(&topic, PartitionId(0), 3u32.into()).await.unwrap();

    for (group, leased) in GROUPS.into_iter().zip(leased) {
        let consumer = narad.consumer("t", group);
        let outcomes = [
            consumer.settle(leased[0].receipt, Settle::Extend).await,
            consumer.settle(leased[1].receipt, Settle::Ack).await,
            consumer.reject(leased[2].receipt, None).await,
        ];
        assert!(
            outcomes.iter().all(|outcome| matches!(outcome, Err(BrokerError::LeaseGone))),
            "{outcomes:?}"
        );
        consumer.settle(leased[3].receipt, Settle::Ack).await.unwrap();
    }
    narad.stop().await;
}
