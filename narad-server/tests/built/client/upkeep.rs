//! The client moves groups, purges topics, and moves dead letters back.

use std::time::UNIX_EPOCH;

use narad_client::{ErrorKind, Failure, Redrive, Seek, Start};

use super::{broker_with, produce, stored, text, texts, until};
use crate::proxy::{Proxy, Step::LoseAnswer};

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_moves_the_group_that_it_names() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["a", "b", "c"]).await;
    broker.get("/v1/topics/t/consume?group=g").await.is(204);
    let seek = async |seek| client.seek("t", seek).await.map_err(|error| error.kind());

    assert_eq!(seek(Seek::to(Start::Latest).partition(0).dry_run()).await.unwrap().skipped_messages, 3);
    assert_eq!(seek(Seek::offset(0, 2)).await.unwrap().skipped_messages, 2);
    assert_eq!(seek(Seek::to(Start::Time(UNIX_EPOCH)).group("g")).await.unwrap().repeated_messages, 3);

    assert_eq!(broker.get("/v1/topics/t/consume").await.json()["payload"], "c");
    assert_eq!(broker.get("/v1/topics/t/consume?group=g").await.json()["payload"], "a");
    assert_eq!(seek(Seek::offset(0, 9)).await, Err(ErrorKind::Invalid));
    assert_eq!(seek(Seek::to(Start::Earliest).group("missing")).await, Err(ErrorKind::NotFound));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_counts_its_messages_and_is_not_repeated_in_doubt() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["a", "b"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("purge", [LoseAnswer]);

    assert_eq!(client.purge_dry_run("t").await.unwrap(), 2);
    assert_eq!(client.purge("t").await.unwrap(), 2);

    assert_eq!(stored(&client, "t").await, []);
    assert_eq!(proxy.client().purge("t").await.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_chooses_by_group_and_by_reason() {
    let (_broker, client) = broker_with(|topic| topic.dead_letter("dead")).await;
    produce(&client, &["timeout", "no user"]).await;
    let rejecting = || client.worker("t", |message| async move { Err(Failure::reject(text(&message))) });
    let has_died = async |count| until(async || stored(&client, "dead").await.len() == count).await;
    rejecting().run_until(has_died(2)).await.unwrap();
    rejecting().group("g", Start::Earliest).run_until(has_died(4)).await.unwrap();

    let chosen = client.redrive("dead", Redrive::all().group("g").reason("time")).await.unwrap();

    let messages = stored(&client, "t").await;
    assert_eq!(
        (chosen, texts(&messages[2..]), messages[2].header("narad-group")),
        (1, vec!["timeout"], Some("g"))
    );
    assert_eq!(client.redrive("dead", Redrive::all().group("")).await.unwrap(), 2);
    assert_eq!(client.redrive("dead", Redrive::all().to("t")).await.unwrap(), 1);
}
