//! Aborted records and markers do not keep the retention `consumed` from deleting.

use std::time::Duration;

use narad_broker::{Action, Offset, Outcome};
use serde_json::json;

use super::{PARTITION, committed, end, transaction, write};
use crate::{
    groups::requests::commit,
    rig::{Batch, Bed, Client, until},
};

async fn start() -> Bed {
    let bed = Bed::start().await.restart_sweeping().await;
    bed.create_topic_with("t", json!({"partitions": 1, "retention": "consumed"})).await;
    bed
}

async fn client(bed: &Bed) -> Client {
    bed.user("ann", &[(Action::Produce, "*"), (Action::Consume, "*")]).await
}

/// Lets retention run until the partition begins at `offset`.
async fn until_oldest_is(bed: &Bed, topic: &str, offset: u32) {
    until(async || {
        bed.clock.advance(Duration::from_millis(100));
        bed.session.bounds_here(topic, PARTITION).await.unwrap().start == Offset::from(offset)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_committed_its_last_record_holds_nothing_back() {
    let bed = start().await;
    write(&bed, &transaction(1, 1), 0, &["done"]).await;
    end(&bed, &transaction(1, 1), Outcome::Commit).await;
    write(&bed, &transaction(1, 2), 1, &["aborted", "also aborted"]).await;
    end(&bed, &transaction(1, 2), Outcome::Abort).await;

    assert_eq!(client(&bed).await.commit(commit("g", &[("t", 0, 1)])).await, [None]);

    until_oldest_is(&bed, "t", 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_transaction_goes_before_any_reader_has_a_position() {
    let bed = start().await;
    write(&bed, &transaction(1, 1), 0, &["aborted"]).await;

    end(&bed, &transaction(1, 1), Outcome::Abort).await;

    until_oldest_is(&bed, "t", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_or_open_record_behind_aborted_ones_stays() {
    for is_open in [false, true] {
        let bed = start().await;
        bed.create_topic_with("witness", json!({"partitions": 1, "retention": "consumed"})).await;
        write(&bed, &transaction(1, 1), 0, &["aborted"]).await;
        write(&bed, &transaction(2, 1), 0, &["kept"]).await;
        end(&bed, &transaction(1, 1), Outcome::Abort).await;
        if !is_open {
            end(&bed, &transaction(2, 1), Outcome::Commit).await;
        }

        // These deletes prove that whole sweeps have run.
        let mut client = client(&bed).await;
        for next in 1..=3 {
            client.put("witness", Batch::of_values(&["read"])).await.unwrap();
            assert_eq!(client.commit(commit("g", &[("witness", 0, next.into())])).await, [None]);
            until_oldest_is(&bed, "witness", next).await;
        }

        if is_open {
            end(&bed, &transaction(2, 1), Outcome::Commit).await;
        }
        assert_eq!(committed(&bed).await, ["kept"]);
    }
}
