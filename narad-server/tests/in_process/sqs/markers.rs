//! Queues whose topic gets transactions.

use narad_server::broker::{NewRecord, Outcome, PartitionId, RecordBatch, Sequence, Transaction};
use serde_json::json;

use crate::sqs::support::{Bed, bodies};

#[tokio::test]
async fn tx_14_a_queue_gets_only_committed_messages() {
    let bed = Bed::start().await;
    bed.create("q", json!({})).await;
    let id = bed.session.topic("q").await.unwrap().id;
    let transactions = [1, 2].map(|producer| Transaction::new("a coordinator", producer, 0, 1));
    for (transaction, body) in transactions.iter().zip(["aborted", "committed"]) {
        let mut batch = RecordBatch::new(PartitionId(0), vec![NewRecord::new(None, Some(body.into()))]);
        batch.sequence = Some(Sequence::new(transaction.producer, 0, 0));
        batch.transaction = Some(transaction.clone());
        bed.session.appender().unwrap().begin("q", batch).await.unwrap().stored().await.unwrap();
    }
    let end = async |index: usize, outcome| {
        bed.session.end_transaction("q", id, PartitionId(0), &transactions[index], outcome).await.unwrap();
    };

    end(1, Outcome::Commit).await;
    assert!(bed.receive("q").await.is_empty());
    assert_eq!(bed.counts("q").await, [0, 0, 0]);
    end(0, Outcome::Abort).await;

    let received = bed.receive("q").await;
    assert_eq!(bodies(&received), ["committed"]);
    bed.delete("q", &received[0]).await.unwrap();
    assert_eq!(bed.counts("q").await, [0, 0, 0]);
}
