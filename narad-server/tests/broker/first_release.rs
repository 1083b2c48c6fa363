//! Programs that were written against release 4db3d01 still compile, and do what they did.
#![allow(deprecated, reason = "these are the old paths")]

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use axum::{Router, extract::Path, routing::get};
use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    log::{Log, LogOptions},
    runtime::Runtime,
};
use narad_server::{
    broker::{Broker, BrokerError, Message, NewTopic},
    ingress::{Ingress, IngressOptions, Lookup, Partitions, Staged},
    queue::{Consume, Settle},
    security::Caller,
    serve::Builder,
};

use crate::http_support::{Narad, config};

/// The custom route from the plugin guide of that release.
async fn width(broker: Broker, caller: Caller, name: &str) -> Result<String, BrokerError> {
    let topic = broker.topic(name).await?;
    if caller.may_see(&topic) {
        Ok(topic.partitions.to_string())
    } else {
        Err(BrokerError::Forbidden("it is not yours to look at".into()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_route_gets_its_caller_and_answers_errors_as_the_api_does() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    crate::secured::secure(&mut config);
    let builder = Builder::new().unwrap().routes(|broker| {
        let width = async move |caller: Caller, Path(name): Path<String>| width(broker, caller, &name).await;
        Router::new().route("/width/{topic}", get(width))
    });
    let narad =
        Narad { server: builder.start(config).await.unwrap(), client: crate::clean_env::client(), dir };
    let broker = narad.server.broker();
    broker.create_topic(NewTopic { name: "orders".into(), ..NewTopic::default() }).await.unwrap();
    let password = || "a password".to_owned().into();
    let ann = narad_server::broker::NewUser {
        name: "ann".into(),
        password: password(),
        grants: Vec::new(),
        limits: narad_server::broker::GivenUserLimits::default(),
    };
    broker.create_user(&Caller::anybody(), ann).await.unwrap();
    let ask = |user: &str, password: &str, path: &str| {
        crate::http_support::answer(narad.client.get(narad.url(path)).basic_auth(user, Some(password)))
    };

    let found = ask("admin", crate::secured::ROOT_PASSWORD, "/width/orders").await;
    let absent = ask("admin", crate::secured::ROOT_PASSWORD, "/width/absent").await;
    let refused = ask("ann", "a password", "/width/orders").await;

    assert_eq!(found.is(200).text, "3");
    assert_eq!(absent.error(404), "there is no topic absent");
    assert_eq!(refused.error(403), "it is not yours to look at");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_takes_and_gives_messages_without_a_session() {
    let narad = Narad::start().await;
    let broker = narad.server.broker();
    broker.create_topic(NewTopic { name: "orders".into(), ..NewTopic::default() }).await.unwrap();
    let first = PartitionId(0);

    let message = Message { payload: "one".into(), partition: Some(first), ..Message::default() };
    broker.produce("orders", message).await.unwrap();
    let request = Consume { wait: Duration::from_secs(10), max: 1, max_bytes: 1 << 20, ..Consume::default() };
    let delivery = broker.consume("orders", request).await.unwrap().remove(0);
    broker.settle("orders", delivery.receipt, Settle::Ack).await.unwrap();

    assert_eq!(delivery.record.payload, "one");
    assert!(broker.settle("orders", delivery.receipt, Settle::Ack).await.is_err(), "it is settled");
    assert_eq!(broker.describe("orders", Some(first)).await.unwrap().1.len(), 1);
    narad.stop().await;
}

struct OneLog(Log);

#[async_trait]
impl Partitions for OneLog {
    async fn partition(&self, _: &str, _: Incarnation, _: PartitionId) -> Lookup {
        Lookup::Open(self.0.clone())
    }

    fn count(&self, _: &str, _: Incarnation) -> u32 {
        1
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingress_moves_messages_to_the_partitions_of_a_program() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::default());
    let options = LogOptions::new("orders", Arc::new(narad_codecs::None));
    let log = Log::open(&runtime, &dir.path().join("orders"), options).unwrap();
    let partitions = Arc::new(OneLog(log.clone()));
    let ingress = Ingress::open(&runtime, dir.path().join("ingress"), partitions, IngressOptions::default());
    let ingress = ingress.await.unwrap();
    let (id, partition) = (Incarnation::new(1), PartitionId(0));
    let staged = Staged {
        topic: "orders".into(),
        id,
        partition,
        pinned: false,
        key: "k".into(),
        payload: "one".into(),
    };

    ingress.produce(vec![staged]).await.unwrap();
    ingress.close(Duration::from_secs(60)).await;

    let record = log.read(Offset::ZERO).unwrap();
    assert_eq!((record.key, record.payload), ("k".into(), "one".into()));
}
