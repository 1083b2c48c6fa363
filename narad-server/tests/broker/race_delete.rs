//! A topic is deleted while a request opens its partitions.

use narad_core::testkit::{CallKind, Fault, Gate};
use narad_server::broker::{BrokerError, GroupStart};
use serde_json::json;

use crate::simulated::{Simulated, until};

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
