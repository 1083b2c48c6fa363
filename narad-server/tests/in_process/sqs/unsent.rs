//! Answers that their clients have not read yet make later ones shorter.

use narad_broker::{Headers, NewRecord, PartitionId, RecordBatch};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, bodies, until};

#[tokio::test]
async fn an_unread_answer_takes_room_and_without_room_a_receive_has_one_message() {
    let bed = Bed::start().await;
    let session = bed.session.clone().at(bed.addr.ip());
    let all = session.response_room();
    bed.create("q", json!({})).await;
    for _ in 0..11 {
        bed.send("q", &"x".repeat(1 << 20)).await;
    }
    until(async || bed.counts("q").await == [11, 0, 0]).await;

    let unsent = session.count_response(vec![0; all]);
    assert_eq!(bed.receive("q").await.len(), 1);
    drop(unsent);

    // This is more than the buffers of a socket hold.
    let ten = json!({ "QueueUrl": bed.url("/000000000000/q"), "MaxNumberOfMessages": 10 });
    let unread = bed.request("ReceiveMessage", &ten).send().await.unwrap();
    assert!(session.response_room() < all - (9 << 20));
    unread.bytes().await.unwrap();
    until(async || session.response_room() == all).await;
}

#[tokio::test]
async fn a_large_record_of_another_protocol_arrives_with_its_headers_once_there_is_room() {
    let bed = Bed::start().await;
    let session = bed.session.clone().at(bed.addr.ip());
    bed.create("q", json!({})).await;
    let mut record = NewRecord::new(None, Some("x".repeat(3 << 20).into()));
    record.headers = Headers::new([("kind", Some(&b"large"[..]))]).unwrap();
    let batch = RecordBatch::new(PartitionId(0), vec![record]);
    session.appender().unwrap().begin("q", batch).await.unwrap().stored().await.unwrap();
    let wanted = json!({ "WaitTimeSeconds": 20, "MessageAttributeNames": ["All"] });
    let unsent = session.count_response(vec![0; session.response_room()]);

    let receive = json!({ "QueueUrl": bed.url("/000000000000/q"), "WaitTimeSeconds": 20 });
    assert_eq!(bed.request("ReceiveMessage", &receive).send().await.unwrap().status(), 503);

    drop(unsent);
    let messages = bed.receive_with("q", wanted).await;
    assert_eq!(bodies(&messages)[0].len(), 3 << 20);
    assert_eq!(messages[0]["MessageAttributes"]["kind"]["StringValue"], "large");
}

/// Returns a long poll's part of three large messages of one group. The room runs out while it waits for them.
async fn receive_while_room_runs_out(bed: &Bed, mut parameters: Value) -> Vec<Value> {
    let session = bed.session.clone().at(bed.addr.ip());
    bed.create("q.fifo", json!({})).await;
    bed.send("q.fifo", "g0").await;
    let blocking = bed.receive_with("q.fifo", json!({ "WaitTimeSeconds": 20 })).await;
    for number in 1..=3 {
        bed.send("q.fifo", &format!("g{number}").repeat(50_000)).await;
    }
    until(async || bed.counts("q.fifo").await == [3, 1, 0]).await;
    parameters["WaitTimeSeconds"] = 20.into();
    let use_up_room = async {
        // The broker runs on this thread, so these turns let the long poll begin.
        for _ in 0..50 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        let unsent = session.count_response(vec![0; session.response_room()]);
        bed.delete("q.fifo", &blocking[0]).await.unwrap();
        unsent
    };
    tokio::join!(bed.receive_with("q.fifo", parameters), use_up_room).0
}

#[tokio::test]
async fn a_long_poll_gives_back_what_no_longer_fits_and_the_group_keeps_its_order() {
    let bed = Bed::start().await;

    let mut messages = receive_while_room_runs_out(&bed, json!({})).await;

    assert_eq!((messages.len(), bed.receive("q.fifo").await.len()), (1, 0));
    bed.delete("q.fifo", &messages[0]).await.unwrap();
    messages.extend(bed.receive("q.fifo").await);
    assert_eq!(bodies(&messages).iter().map(|body| &body[..2]).collect::<Vec<_>>(), ["g1", "g2", "g3"]);
    assert!(messages.iter().all(|message| message["Attributes"]["ApproximateReceiveCount"] == "1"));
}

#[tokio::test]
async fn a_long_poll_keeps_what_it_cannot_give_back() {
    for parameters in [json!({ "VisibilityTimeout": 0 }), json!({ "ReceiveRequestAttemptId": "a" })] {
        assert_eq!(receive_while_room_runs_out(&Bed::start().await, parameters).await.len(), 3);
    }
}

#[tokio::test]
async fn an_error_quotes_only_the_ends_of_a_long_input() {
    let bed = Bed::start().await;

    let refused = bed.call("ListQueues", json!({ "MaxResults": "x".repeat(400_000) })).await.unwrap_err();

    assert!((8000..9000).contains(&refused.message.len()), "{:.200}", refused.message);
}
