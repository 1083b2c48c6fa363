//! What the command line shows of a topic with transactions.

use narad_server::{
    broker::{NewRecord, Outcome, PartitionId, RecordBatch, Sequence, Transaction},
    security::Caller,
};
use test_support::http_support::Narad;

use super::groups::narad;

#[tokio::test(flavor = "multi_thread")]
async fn tx_18_a_replay_has_committed_messages_and_the_info_names_what_holds_it() {
    let broker = Narad::start().await;
    narad(&broker, "topic add t --partitions 1").await;
    let session = broker.server.broker().session(Caller::anybody());
    let id = session.topic("t").await.unwrap().id;
    for (producer, outcome) in [(1, Some(Outcome::Abort)), (2, Some(Outcome::Commit)), (3, None)] {
        let transaction = Transaction::new("a coordinator", producer, 0, 1);
        let mut batch = RecordBatch::new(
            PartitionId(0),
            vec![NewRecord::new(None, Some(format!("of {producer}").into()))],
        );
        batch.sequence = Some(Sequence::new(producer, 0, 0));
        batch.transaction = Some(transaction.clone());
        session.appender().unwrap().begin("t", batch).await.unwrap().stored().await.unwrap();
        if let Some(outcome) = outcome {
            session.end_transaction("t", id, PartitionId(0), &transaction, outcome).await.unwrap();
        }
    }

    let replayed = narad(&broker, "--json replay t").await;
    let info = narad(&broker, "topic info t").await.text();

    assert_eq!(Vec::from_iter(replayed.objects().iter().map(|one| one["payload"].clone())), ["of 2"]);
    assert_eq!(replayed.stderr, "");
    let remark = narad(&broker, "replay t").await.stderr;
    assert!(remark.contains("partition 0: readers wait at offset 4"), "{remark}");
    assert_eq!(narad(&broker, "replay t --partition 0 --to 3").await.stderr, "");
    assert!(
        info.contains("partition 0: readers wait at offset 4 for a transaction of producer 3, open since 2"),
        "{info}"
    );
    assert_eq!(
        broker.get("/v1/topics/t").await.json()["partition_stats"][0]["open_transaction"]["stable_offset"],
        4
    );
    broker.stop().await;
}
