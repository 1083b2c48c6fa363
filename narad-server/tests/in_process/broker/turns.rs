//! Messages without a key go to the partitions in turn. A refused request uses up no turn.

use narad_core::internal::testkit::{CallKind, Failure, Fault};
use narad_server::broker::{Envelope, NewTopic};
use serde_json::json;

use crate::broker::simulated::{HOUR, JOURNAL, Simulated, message, until};

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_a_rate_the_schema_or_a_full_disk_refuses_skip_no_partition() {
    let simulated = Simulated::start().await;
    let settings = serde_json::from_value(json!({ "partitions": 4, "max_messages_per_second": 1 })).unwrap();
    let schema = Some(json!({ "type": "number" }).to_string());
    let topic = NewTopic { name: "events".to_owned(), settings, schema, ..NewTopic::default() };
    simulated.session.create_topic(topic).await.unwrap();
    let producer = simulated.session.producer("events").unwrap();
    let batch = |payload| vec![message(payload); 5];

    for round in 1..=4 {
        producer.produce_batch(batch("1")).await.unwrap();
        until(async || simulated.end("events").await == round * 5).await;
        producer.produce_batch(batch("1")).await.unwrap_err();
        producer.produce(message("1")).await.unwrap_err();
        producer.publish(vec![Envelope::from(message("1"))]).await.unwrap_err();
        simulated.clock.advance(HOUR);
        producer.produce_batch(batch("true")).await.unwrap_err();
        let full =
            simulated.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named(JOURNAL).onwards());
        producer.produce_batch(batch("1")).await.unwrap_err();
        simulated.disk.remove_fault(full);
        simulated.clock.advance(HOUR);

        let partitions = simulated.partitions("events").await;
        assert_eq!(partitions[round as usize - 1].end().get(), 5, "round {round}");
    }
}
