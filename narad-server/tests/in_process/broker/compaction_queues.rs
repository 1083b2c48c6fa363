//! CP-42, CP-43: what queues, children and redrives do with offsets that compaction has removed.

use std::time::Duration;

use narad_broker::Redrive;
use narad_server::broker::{
    BrokerError, Consume, DeliverTime, Delivery, Message, PartitionId, Settle, Topic, TopicEdit,
};
use serde_json::json;

use crate::broker::{
    compaction::{shown, tombstone},
    simulated::{HOUR, NOTHING, PATIENCE, SECOND, Simulated, keyed, scrape, until},
};

impl Simulated {
    pub(crate) async fn take_one(&self, topic: &str, group: &str) -> Delivery {
        let request = Consume { wait: PATIENCE, max: 1, ..Consume::default() };
        self.consumer(topic, group).consume(request).await.unwrap().remove(0)
    }

    /// Consumes and acks all that a group can get now.
    async fn drained(&self, topic: &str, group: &str) -> Vec<String> {
        let mut got = Vec::new();
        while let deliveries = self.take(topic, group).await
            && !deliveries.is_empty()
        {
            for delivery in deliveries {
                self.settle(topic, group, &delivery, Settle::Ack).await;
                got.push(shown(&delivery.record));
            }
        }
        got
    }

    /// Fails unless a group has settled everything, and nothing has counted as lost.
    async fn assert_is_done(&self, topic: &str, group: &str) {
        let group = Some(group).filter(|group| !group.is_empty());
        until(async || self.session.describe(topic, None, group).await.unwrap().partitions[0].lag() == 0)
            .await;
        let series = scrape(&self.broker).await;
        let is_loss = |line: &&str| {
            ["corrupt_skipped", "dropped", "errors_total"].iter().any(|name| line.contains(name))
        };
        let losses: Vec<_> = series
            .lines()
            .filter(is_loss)
            .filter(|line| !line.starts_with('#') && !line.ends_with(" 0"))
            .collect();
        assert_eq!(losses, NOTHING);
    }

    /// Appends `count` values of one key.
    async fn overwrite(&self, topic: &str, key: &str, count: usize) {
        let producer = self.session.producer(topic).unwrap();
        for values in Vec::from_iter(1..=count).chunks(1000) {
            let batch = values.iter().map(|value| keyed(key, &value.to_string())).collect();
            producer.append(PartitionId(0), batch).await.unwrap();
        }
    }

    /// Lets the life of all tombstones end, and compacts.
    async fn expire_tombstones(&self, topic: &Topic) {
        self.session.compact(topic).await.unwrap();
        self.clock.advance(25 * HOUR);
        self.session.compact(topic).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_42_a_long_gap_is_no_loss_and_holds_up_nothing_even_after_a_restart() {
    let count = std::env::var("NARAD_GAP").map_or(20_000, |text| text.parse().unwrap());
    let bed = Simulated::start().await;
    let topic = bed.create_compacted("t", json!("latest"), json!({"max_acked_ahead_per_partition": 3})).await;
    bed.put("t", keyed("slow", "1")).await;
    bed.overwrite("t", "hot", count).await;
    bed.overwrite("t", "warm", 100).await;
    bed.session.compact(&topic).await.unwrap();

    for group in ["", "named"] {
        assert_eq!(bed.take_one("t", group).await.record.key, "slow");
        let behind_the_gap = bed.take_one("t", group).await;
        assert_eq!(shown(&behind_the_gap.record), format!("hot={count}"));
        bed.settle("t", group, &behind_the_gap, Settle::Ack).await;
    }
    let bed = bed.restart().await;

    for group in ["", "named"] {
        assert_eq!(bed.drained("t", group).await, ["warm=100"]);
    }
    bed.clock.advance(HOUR);
    for group in ["", "named"] {
        // The log may have been closed meanwhile, and a consume without a wait gives up on a slow open.
        let slow = bed.take_one("t", group).await;
        assert_eq!(shown(&slow.record), "slow=1");
        bed.settle("t", group, &slow, Settle::Ack).await;
        bed.assert_is_done("t", group).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_42_many_small_gaps_hide_no_message() {
    for ordered in [false, true] {
        let bed = Simulated::start().await;
        let topic = bed.create_compacted("t", json!("latest"), json!({"ordered": ordered})).await;
        let key =
            |number: u32| if number.is_multiple_of(3) { format!("k{number}") } else { "hot".to_owned() };
        let batch = (0..900).map(|number| keyed(&key(number), "1")).collect();
        bed.session.producer("t").unwrap().produce_batch(batch).await.unwrap();
        bed.session.compact(&topic).await.unwrap();

        let got = bed.drained("t", "").await;

        assert_eq!(got.len(), 301);
        assert_eq!(got, bed.replayed("t").await);
        bed.assert_is_done("t", "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_42_the_lease_of_a_removed_message_can_end_in_any_way() {
    let bed = Simulated::start().await;
    bed.create("dead", json!({})).await;
    let topic =
        bed.create_compacted("t", json!("latest"), json!({"dead_letter": "dead", "max_deliveries": 2})).await;
    bed.overwrite("t", "a", 5).await;
    let last_lease = bed.take_one("t", "").await;
    bed.settle("t", "", &last_lease, Settle::Release { after: Duration::ZERO }).await;
    let leases = bed.take("t", "").await;
    assert_eq!(leases[0].deliveries, 2);
    bed.put("t", keyed("a", "6")).await;
    bed.session.compact(&topic).await.unwrap();

    bed.settle("t", "", &leases[1], Settle::Extend).await;
    bed.settle("t", "", &leases[1], Settle::Ack).await;
    bed.settle("t", "", &leases[2], Settle::Release { after: SECOND }).await;
    bed.consumer("t", "").reject(leases[3].receipt, None).await.unwrap();
    bed.clock.advance(HOUR);

    assert_eq!(bed.drained("t", "").await, ["a=6"]);
    bed.assert_is_done("t", "").await;
    assert_eq!(bed.end("dead").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_42_removed_messages_that_wait_for_a_time_or_a_key_free_their_successor() {
    let bed = Simulated::start().await;
    let topic = bed.create_compacted("t", json!("latest"), json!({"ordered": true})).await;
    bed.put("t", Message { deliver: Some(DeliverTime::After(HOUR)), ..keyed("a", "later") }).await;
    // So many that most of them are parked.
    bed.overwrite("t", "a", 3000).await;
    assert_eq!(bed.drained("t", "").await, NOTHING);

    bed.session.compact(&topic).await.unwrap();
    bed.clock.advance(HOUR);

    assert_eq!(bed.drained("t", "").await, ["a=3000"]);
    bed.assert_is_done("t", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_a_tombstone_stays_until_each_group_has_settled_it() {
    for groups in [["", "named"], ["named", ""]] {
        let bed = Simulated::start().await;
        let topic = bed.create_compacted("t", json!("latest"), json!({})).await;
        bed.put("t", keyed("a", "1")).await;
        for group in groups {
            assert_eq!(bed.drained("t", group).await, ["a=1"]);
        }
        bed.put_each("t", [tombstone("a"), keyed("b", "1")]).await;

        for group in groups {
            bed.expire_tombstones(&topic).await;
            assert_eq!(bed.drained("t", group).await, ["a deleted", "b=1"]);
        }

        until(async || {
            bed.expire_tombstones(&topic).await;
            bed.replayed("t").await == ["b=1"]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_a_child_gets_each_tombstone_and_has_its_own_policy() {
    for delay_ms in [0, 1000] {
        let bed = Simulated::start().await;
        let parent = bed.create_compacted("t", json!("latest"), json!({})).await;
        let child = bed.create("child", json!({})).await;
        bed.session.attach(&parent, &child, delay_ms).await.unwrap();
        let copied = async |count| {
            bed.clock.advance(SECOND);
            bed.end("child").await == count
        };
        bed.fail_segments("child", 0);
        bed.put("t", keyed("a", "1")).await;
        until(async || copied(1).await).await;
        bed.make_stuck("child", 0).await;
        bed.overwrite("t", "b", 5000).await;
        bed.put_each("t", [tombstone("a"), keyed("c", "1")]).await;

        bed.expire_tombstones(&parent).await;
        let (disk, clock) = bed.stop().await;
        disk.clear_faults();
        let bed = Simulated::start_on(disk, clock).await;

        until(async || bed.end("child").await == 4).await;
        assert_eq!(bed.replayed("child").await, ["a=1", "b=5000", "a deleted", "c=1"]);
        assert!(
            scrape(&bed.broker)
                .await
                .contains("narad_fanout_child_dropped_messages{parent=\"t\",child=\"child\"} 0")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_nothing_is_redriven_into_a_compacted_topic_and_gaps_stop_no_redrive_out_of_one() {
    let bed = Simulated::start().await;
    let dead = bed.create("dead", json!({})).await;
    let topic = bed.create_compacted("t", json!("tombstones"), json!({"dead_letter": "dead"})).await;
    bed.create("other", json!({})).await;
    bed.overwrite("t", "a", 300).await;
    for _ in 0..300 {
        bed.consumer("t", "").reject(bed.take_one("t", "").await.receipt, None).await.unwrap();
    }
    let settings = serde_json::from_value(json!({"dead_letter": ""})).unwrap();
    bed.session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
    bed.set_policy(&dead, Some(json!("latest"))).await.unwrap();
    bed.session.compact(&dead).await.unwrap();
    let letters = bed.consumer("dead", "");

    for to in [None, Some("t")] {
        let refused = letters.redrive(Redrive { to: to.map(str::to_owned), ..Redrive::up_to(10) }).await;
        assert!(matches!(refused, Err(BrokerError::RedriveToCompacted(_))), "{refused:?}");
    }

    assert_eq!(
        letters.redrive(Redrive { to: Some("other".to_owned()), ..Redrive::up_to(10) }).await.unwrap(),
        1
    );
    assert_eq!(bed.take_one("other", "").await.record.payload, "300");
    bed.assert_is_done("dead", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_a_redrive_takes_no_tombstone_past_a_schema() {
    let bed = Simulated::start().await;
    bed.create_compacted("t", json!("tombstones"), json!({})).await;
    let typed = bed.create("typed", json!({})).await;
    let schema = Some(json!({"type": "string"}).to_string());
    bed.session.update_topic(&typed, TopicEdit { schema, ..TopicEdit::default() }).await.unwrap();
    bed.put("t", tombstone("a")).await;

    let refused = bed
        .consumer("t", "")
        .redrive(Redrive { to: Some("typed".to_owned()), ..Redrive::up_to(10) })
        .await
        .unwrap_err();

    assert!(refused.to_string().contains("schema"), "{refused}");
}
