//! What operators see of a group, and how they move it.

use narad_broker::{BrokerError, Message, PartitionId, Seek, SeekTo};

use super::requests::{commit, enter, join};
use crate::rig::{Batch, Bed};

/// Starts a broker whose topic `t` has five messages in each of its two partitions.
async fn start() -> Bed {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    for partition in 0..2 {
        let messages = (0..5).map(|_| Message { payload: "x".into(), ..Message::default() }).collect();
        bed.session.producer("t").unwrap().append(PartitionId(partition), messages).await.unwrap();
    }
    bed
}

#[tokio::test]
async fn ka_54_metrics_and_reports_have_the_lag_and_the_members() {
    let bed = start().await;
    let mut client = bed.client().await;
    client.commit(commit("old", &[("t", 0, 1), ("t", 1, 99)])).await;
    client.lead(join("old", "t"), "t").await;
    client.call(1, enter("new", "m", "t")).await;

    let metrics = bed.metrics().await;
    let groups = bed.session.consumer("t").unwrap().offset_groups().await.unwrap();

    assert!(metrics.contains("narad_group_lag_messages{topic=\"t\",group=\"kafka:old\"} 4\n"), "{metrics}");
    assert!(metrics.contains("narad_group_members{topic=\"t\",group=\"kafka:new\"} 1\n"), "{metrics}");
    let shown: Vec<_> =
        groups.iter().map(|one| (&*one.name, one.lag(), one.members[0].topics["t"].len())).collect();
    assert_eq!(shown, [("kafka:new", None, 2), ("kafka:old", Some(4), 1)]);
    assert!(bed.session.consumer("t").unwrap().groups().await.unwrap().is_empty());
    let bed = bed.restart().await;
    assert!(bed.metrics().await.contains("narad_group_lag_messages{topic=\"t\",group=\"kafka:old\"} 4\n"));
}

#[tokio::test]
async fn ka_54_the_lag_of_a_topic_that_only_kafka_reads_is_that_of_its_slowest_group() {
    let bed = start().await;
    let mut client = bed.client().await;
    let lag = |partition, count| {
        format!("narad_consumer_lag_messages{{topic=\"t\",partition=\"{partition}\"}} {count}\n")
    };
    assert!(bed.metrics().await.contains(&lag(0, 5)));

    client.commit(commit("fast", &[("t", 0, 5)])).await;
    client.commit(commit("slow", &[("t", 0, 3)])).await;

    let metrics = bed.metrics().await;
    assert!(metrics.contains(&lag(0, 2)), "{metrics}");
    assert!(metrics.contains("narad_group_lag_messages{topic=\"t\",group=\"kafka:slow\"} 2\n"), "{metrics}");
    assert_eq!(bed.session.activity(0).await.topics[0].lag, Some(2));
}

#[tokio::test]
async fn cn_03_a_group_has_no_lag_where_it_has_no_position() {
    let bed = start().await;

    bed.client().await.commit(commit("g", &[("t", 0, 5)])).await;

    assert_eq!(bed.session.consumer("t").unwrap().offset_groups().await.unwrap()[0].lag(), Some(0));
    assert_eq!(bed.session.activity(0).await.topics[0].lag, Some(0));
    let metrics = bed.metrics().await;
    assert!(metrics.contains("narad_group_lag_messages{topic=\"t\",group=\"kafka:g\"} 0\n"), "{metrics}");
    for series in ["narad_consumer_lag_messages", "narad_oldest_unconsumed_message_age_seconds"] {
        assert!(!metrics.contains(&format!("{series}{{topic=\"t\",partition=\"1\"}}")), "{metrics}");
    }
}

#[tokio::test]
async fn ka_54_a_description_shows_the_positions_of_a_group() {
    let bed = start().await;
    bed.client().await.commit(commit("g", &[("t", 1, 3)])).await;

    let reports = bed.session.describe("t", None, Some("kafka:g")).await.unwrap().partitions;
    let unknown = bed.session.describe("t", None, Some("kafka:other")).await;

    assert_eq!(reports[0].unread, None);
    assert_eq!((reports[1].unacked().get(), reports[1].lag()), (3, 2));
    assert!(matches!(unknown, Err(BrokerError::NoGroup { .. })), "{unknown:?}");
}

#[tokio::test]
async fn ka_54_a_group_is_moved_only_without_members() {
    let bed = start().await;
    let mut client = bed.client().await;
    client.commit(commit("g", &[("t", 0, 3)])).await;
    let member = client.lead(join("g", "t"), "t").await;
    let to_the_end =
        Seek { group: Some("kafka:g".to_owned()), partition: None, to: SeekTo::Latest, is_dry_run: false };

    let refused = bed.session.seek("t", to_the_end.clone()).await;
    client.leave("g", &member).await;
    bed.session.seek("t", to_the_end).await.unwrap();

    assert!(matches!(refused, Err(BrokerError::GroupHasMembers(_))), "{refused:?}");
    assert_eq!(client.committed("g", "t").await, Ok(5));
}

#[tokio::test]
async fn ka_33_a_seek_by_time_goes_by_the_timestamps_of_the_records() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    for base_timestamp in [10, 30, 20] {
        client.put("t", Batch { base_timestamp, ..Batch::of_values(&["x"]) }).await.unwrap();
    }
    client.commit(commit("g", &[("t", 0, 2)])).await;

    for (unix_ms, offset) in [(15, 1), (31, 3), (10, 0)] {
        let to = SeekTo::Time(unix_ms);
        let seek = Seek { group: Some("kafka:g".to_owned()), partition: None, to, is_dry_run: false };
        bed.session.seek("t", seek).await.unwrap();

        assert_eq!(client.committed("g", "t").await, Ok(offset));
    }
}
