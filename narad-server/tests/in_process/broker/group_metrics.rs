//! Every consumer group is seen in the metrics, and a lag that is not known is not shown as 0.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    disk::Disk,
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk},
};
use narad_server::broker::{
    Broker, Consume, Delivery, GivenSettings, GroupStart, Message, NewTopic, PartitionId, Session, Settle,
    UpTo, default_plugins,
};
use test_support::http_support;

use crate::broker::{session, simulated::scrape};

const PATIENCE: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);
const LAG: &str = "narad_group_lag_messages";
const AGE: &str = "narad_group_oldest_unconsumed_message_age_seconds";
const DROPPED: &str = "narad_group_dropped_messages";

/// A broker with the topic `t`, which has two partitions and keeps messages for two hours.
struct Bed {
    disk: SimDisk,
    clock: ManualClock,
    broker: Broker,
    session: Session,
}

impl Bed {
    async fn with_groups(groups: &[&str]) -> Self {
        let clock = ManualClock::new();
        let disk = SimDisk::with_clock(1, Arc::new(clock.clone()));
        let mut options = RuntimeOptions::default();
        (options.disk, options.clock) = (Arc::new(disk.clone()), Arc::new(clock.clone()));
        let config = http_support::config(Path::new("/data"));
        let broker = Broker::open(Runtime::new(options), default_plugins().unwrap(), &config).await.unwrap();
        let session = session(&broker);
        let settings = GivenSettings {
            partitions: Some(UpTo::new(2).unwrap()),
            retention_ms: Some(UpTo::new(2 * 3_600_000).unwrap()),
            ..GivenSettings::default()
        };
        session
            .create_topic(NewTopic { name: "t".to_owned(), settings, ..NewTopic::default() })
            .await
            .unwrap();
        for group in groups {
            session.consumer("t").unwrap().create_group(group, GroupStart::Earliest).await.unwrap();
        }
        let bed = Self { disk, clock, broker, session };
        for partition in [0, 0, 0, 1, 1] {
            let message = Message {
                payload: "x".into(),
                partition: Some(PartitionId(partition)),
                ..Message::default()
            };
            bed.session.producer("t").unwrap().produce(message).await.unwrap();
        }
        bed.until(|text| value(text, LAG, groups[0]) == Some(5.0)).await;
        bed
    }

    /// Returns the first scrape that `holds`.
    async fn until(&self, holds: impl Fn(&str) -> bool) -> String {
        let begun = std::time::Instant::now();
        loop {
            let text = scrape(&self.broker).await;
            if holds(&text) {
                return text;
            }
            assert!(begun.elapsed() < PATIENCE, "{text}");
        }
    }

    /// Leases all five messages, and acks those that `acks` selects.
    async fn consume(&self, group: &str, acks: impl Fn(&Delivery) -> bool) {
        let consumer = self.session.consumer("t").unwrap().in_group(group, GroupStart::Earliest);
        for _ in 0..5 {
            let delivery =
                consumer.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap().remove(0);
            if acks(&delivery) {
                consumer.settle(delivery.receipt, Settle::Ack).await.unwrap();
            }
        }
    }
}

fn value(text: &str, metric: &str, group: &str) -> Option<f64> {
    let series = format!("{metric}{{topic=\"t\",group=\"{group}\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_group_is_told_from_a_healthy_one() {
    let bed = Bed::with_groups(&["stalled", "healthy"]).await;
    bed.consume("healthy", |_| true).await;
    bed.clock.advance(Duration::from_secs(90));

    let text = bed.until(|text| value(text, AGE, "stalled") == Some(90.0)).await;

    assert_eq!([LAG, AGE].map(|metric| value(&text, metric, "healthy")), [Some(0.0); 2]);
    assert_eq!(value(&text, LAG, "stalled"), Some(5.0));
    bed.broker.close(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slowest_named_group_stands_in_for_a_default_group_without_consumers() {
    let bed = Bed::with_groups(&["slow", "quick"]).await;
    let shows = async |lag: u32, age: u32| {
        let lines = [("consumer_lag_messages", lag), ("oldest_unconsumed_message_age_seconds", age)]
            .map(|(name, value)| format!("narad_{name}{{topic=\"t\",partition=\"0\"}} {value}\n"));
        bed.until(|text| lines.iter().all(|line| text.contains(line))).await;
    };
    bed.clock.advance(Duration::from_secs(90));

    bed.consume("quick", |_| true).await;
    shows(3, 90).await;
    bed.consume("slow", |_| true).await;
    shows(0, 0).await;
    bed.session.consumer("t").unwrap().consume(Consume::default()).await.unwrap();
    shows(3, 90).await;

    bed.broker.close(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_to_retention_are_counted_once_whether_or_not_the_group_consumes() {
    let bed = Bed::with_groups(&["never", "partly", "healthy"]).await;
    bed.session
        .consumer("t")
        .unwrap()
        .consume(Consume { partition: Some(PartitionId(0)), ..Consume::default() })
        .await
        .unwrap();
    bed.consume("healthy", |_| true).await;
    bed.consume("partly", |delivery| delivery.record.offset.get() > 0).await;
    let groups = ["never", "partly", "healthy", "later"];
    let dropped = |text: &str| groups.map(|group| value(text, DROPPED, group));

    bed.until(|text| {
        bed.clock.advance(HOUR);
        value(text, DROPPED, "never") == Some(5.0)
    })
    .await;

    bed.until(|text| text.contains("narad_consumer_dropped_messages{topic=\"t\",partition=\"0\"} 3\n")).await;
    let consumer = bed.session.consumer("t").unwrap();
    consumer.create_group("later", GroupStart::Earliest).await.unwrap();
    bed.until(|text| dropped(text) == [5.0, 2.0, 0.0, 0.0].map(Some)).await;
    for group in groups {
        let consumer = bed.session.consumer("t").unwrap().in_group(group, GroupStart::Earliest);
        assert_eq!(consumer.consume(Consume::default()).await.unwrap(), []);
    }
    bed.until(|text| dropped(text) == [5.0, 2.0, 0.0, 0.0].map(Some)).await;
    bed.broker.close(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_beyond_the_hundredth_share_one_series_with_the_longest_lag() {
    let names: Vec<String> = (0..103).map(|index| format!("g{index}")).collect();
    let bed = Bed::with_groups(&names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    bed.consume("g101", |_| true).await;

    let text = bed.until(|text| value(text, LAG, "*") == Some(5.0)).await;

    assert_eq!(text.lines().filter(|line| line.starts_with(LAG)).count(), 101);
    assert_eq!((value(&text, LAG, "g99"), value(&text, LAG, "g100")), (Some(5.0), None));
    bed.broker.close(PATIENCE).await.unwrap();
}

impl Bed {
    /// Moves the clock until both partitions are closed as idle, and no further.
    async fn close_partitions(&self) {
        let forever = GivenSettings { retention: Some("forever".into()), ..GivenSettings::default() };
        let edit = narad_server::broker::TopicEdit { settings: forever, ..Default::default() };
        self.session.update_topic(&self.session.topic("t").await.unwrap(), edit).await.unwrap();
        let begun = std::time::Instant::now();
        // Not a scrape, which would remember what the files of the closed partitions say.
        while self.broker.gauges().await.store.evicted < 2 {
            self.clock.advance(Duration::from_secs(60));
            assert!(begun.elapsed() < PATIENCE);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_partition_whose_files_do_not_state_its_end_is_not_zero() {
    let bed = Bed::with_groups(&["billing"]).await;
    bed.close_partitions().await;

    bed.disk.alter("/data/topics/t/p00000/hwm", Vec::clear);

    assert_eq!(value(&scrape(&bed.broker).await, LAG, "billing"), None);
    assert_eq!(bed.session.describe("t", None, None).await.unwrap().partitions[0].lag(), 3);
    assert_eq!(bed.session.consumer("t").unwrap().groups().await.unwrap()[0].lag, Some(5));
    bed.broker.close(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sum_is_unknown_while_a_partition_is_missing_and_an_accepted_loss_is_not_one_to_retention() {
    let bed = Bed::with_groups(&["billing"]).await;
    let child =
        bed.session.create_topic(NewTopic { name: "u".to_owned(), ..NewTopic::default() }).await.unwrap();
    bed.session.attach(&bed.session.topic("t").await.unwrap(), &child, 0).await.unwrap();
    bed.close_partitions().await;

    bed.disk.rename(Path::new("/data/topics/t/p00000"), Path::new("/elsewhere")).unwrap();

    let due_lag = |partition| {
        format!("narad_fanout_due_lag_seconds{{parent=\"t\",child=\"u\",partition=\"{partition}\"}}")
    };
    let text = bed.until(|text| text.contains(&due_lag(1))).await;
    assert!(!text.contains(&due_lag(0)), "{text}");
    assert_eq!(value(&scrape(&bed.broker).await, LAG, "billing"), None);
    bed.broker.sample_activity().await;
    let activity = bed.session.activity(0).await.topics.remove(0);
    assert_eq!((activity.lag, activity.samples.last().unwrap().is_lag_unknown), (None, true));
    bed.session.accept_loss(&bed.session.topic("t").await.unwrap()).await.unwrap();
    let consumer = bed.session.consumer("t").unwrap().in_group("billing", GroupStart::Earliest);
    for _ in 0..2 {
        let text = bed.until(|text| value(text, LAG, "billing") == Some(2.0)).await;
        assert_eq!(value(&text, DROPPED, "billing"), Some(0.0));
        consumer.consume(Consume::default()).await.unwrap();
    }
    bed.broker.close(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_groups_reads_no_files_for_each_one() {
    let names = Vec::from_iter((0..100).map(|number| format!("g{number:02}")));
    let bed = Bed::with_groups(&["first"]).await;
    let consumer = bed.session.consumer("t").unwrap();
    for name in &names {
        consumer.create_group(name, GroupStart::Earliest).await.unwrap();
    }
    bed.disk.take_calls();

    let groups = consumer.groups().await.unwrap();

    let calls = bed.disk.calls();
    assert!(calls.len() < names.len(), "{} calls, such as {:?}", calls.len(), calls.last());
    assert_eq!(Vec::from_iter(groups.iter().map(|group| group.lag)), [Some(5); 101]);
    bed.broker.close(PATIENCE).await.unwrap();
}
