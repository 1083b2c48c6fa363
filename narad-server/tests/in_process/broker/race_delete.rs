//! A topic is deleted while a request opens its partitions.

use futures_util::future::join_all;
use narad_core::internal::testkit::{CallKind, Fault, Gate};
use narad_server::broker::{BrokerError, GroupStart, Message, PartitionId, Readiness};
use serde_json::json;

use crate::broker::simulated::{Simulated, message, until};

#[tokio::test]
async fn a_request_for_all_partitions_opens_several_at_once_and_reports_a_delete() {
    for kind in ["group", "purge", "count"] {
        let (simulated, gate) = (Simulated::start().await, Gate::new());
        let topic = simulated.create("wide", json!({"partitions": 200})).await;
        simulated.disk.inject(Fault::hold(CallKind::List, &gate).named("wide/p*").onwards());
        let consumer = simulated.consumer("wide", "");
        let request = async {
            match kind {
                "group" => consumer.create_group("new", GroupStart::Latest).await.map(drop),
                "purge" => consumer.purge().await,
                _ => simulated.session.backlog("wide", None).await.map(drop),
            }
        };
        let delete = async {
            until(async || gate.arrived() >= 8).await;
            simulated.session.delete_topic(&topic).await.unwrap();
            gate.open();
        };

        let (outcome, ()) = tokio::join!(request, delete);

        assert!(matches!(outcome, Err(BrokerError::NoTopic(_))), "{kind}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_partition_that_is_deleted_while_it_opens_for_a_message_does_not_count_as_failing() {
    let (simulated, gate) = (Simulated::start().await, Gate::new());
    let topic = simulated.create("wide", json!({"partitions": 20})).await;
    simulated.disk.inject(Fault::hold(CallKind::List, &gate).named("wide/p*").onwards());
    let producer = simulated.session.producer("wide").unwrap();
    let to = |partition| Message { partition: Some(PartitionId(partition)), ..message("x") };
    let delete = async {
        until(async || gate.arrived() >= 8).await;
        simulated.session.delete_topic(&topic).await.unwrap();
        gate.open();
    };

    let (outcomes, ()) = tokio::join!(join_all((0..20).map(|one| producer.produce(to(one)))), delete);

    assert!(outcomes.iter().all(|one| matches!(one, Err(BrokerError::NoTopic(_)))), "{outcomes:?}");
    assert_eq!(simulated.broker.readiness().await, Readiness::Ready { degraded: Vec::new() });
}
