//! FIFO queues. `histories` mixes these rules.

use futures_util::future::join_all;
use narad_broker::Redrive;
use serde_json::{Value, json};

use crate::sqs::support::{Bed, bodies, redrive};

const Q: &str = "q.fifo";

async fn with(attributes: Value, sent: &[&str]) -> Bed {
    let bed = Bed::start().await;
    bed.create("dead.fifo", json!({})).await;
    bed.create(Q, attributes).await;
    for body in sent {
        bed.send(Q, body).await;
    }
    bed
}

#[tokio::test]
async fn sq_20_a_receive_takes_a_run_and_a_leased_message_holds_back_only_its_group() {
    let bed = with(json!({}), &["a1", "b1", "a2", "a3", "b2"]).await;

    let first = bed.receive_with(Q, json!({ "MaxNumberOfMessages": 2 })).await;
    bed.delete(Q, &first[0]).await.unwrap();
    let second = bed.receive(Q).await;
    bed.delete(Q, &first[1]).await.unwrap();

    assert_eq!((bodies(&first), bodies(&second)), (vec!["a1", "a2"], vec!["b1", "b2"]));
    assert_eq!(bodies(&bed.receive(Q).await), ["a3"]);
}

#[tokio::test]
async fn sq_20_a_long_group_keeps_its_order_in_full_runs_also_over_a_restart() {
    let mut bed = with(json!({}), &["a"]).await;
    let head = bed.receive(Q).await.remove(0);
    // So many that the queue keeps most of them as single bits.
    let sent: Vec<_> = (0..1500).map(|number| format!("a{number}")).collect();
    for chunk in sent.chunks(10) {
        let entries =
            chunk.iter().map(|body| json!({ "Id": body, "MessageBody": body, "MessageGroupId": "a" }));
        bed.at(Q, "SendMessageBatch", json!({ "Entries": Vec::from_iter(entries) })).await.unwrap();
    }
    bed.send(Q, "b").await;
    let other = bed.receive(Q).await;
    assert_eq!(bodies(&other), ["b"]);
    for message in [&head, &other[0]] {
        bed.delete(Q, message).await.unwrap();
    }

    for (index, chunk) in sent.chunks(10).enumerate() {
        if index == 120 {
            bed = bed.restart().await;
        }
        let run = bed.receive(Q).await;
        assert_eq!(bodies(&run), chunk);
        let entries =
            run.iter().map(|one| json!({ "Id": one["Body"], "ReceiptHandle": one["ReceiptHandle"] }));
        bed.at(Q, "DeleteMessageBatch", json!({ "Entries": Vec::from_iter(entries) })).await.unwrap();
    }
    assert_eq!(bed.counts(Q).await, [0, 0, 0]);
}

#[tokio::test]
async fn sq_16_a_run_that_dies_is_in_the_dead_letter_queue_at_once_and_in_its_order() {
    let sent = ["a1", "a2", "a3", "a4", "a5", "b1"];
    let bed = with(json!({ "RedrivePolicy": redrive("dead.fifo", 1) }), &sent).await;

    assert_eq!(
        bodies(&bed.receive_with(Q, json!({ "VisibilityTimeout": 0, "MaxNumberOfMessages": 5 })).await),
        sent[..5]
    );

    assert_eq!(bodies(&bed.receive("dead.fifo").await), sent[..5]);
    assert_eq!(bodies(&bed.receive(Q).await), ["b1"], "a message that was only looked at does not die");
}

#[tokio::test]
async fn sq_21_duplicates_that_come_at_once_or_after_a_power_loss_get_the_first_answer() {
    let bed = with(json!({}), &[]).await;

    let answers = join_all((0..8).map(|_| bed.send(Q, "a"))).await;
    let bed = bed.crash().await;
    let entries = ["a", "b", "b"]
        .iter()
        .zip(0..)
        .map(|(body, id)| json!({ "Id": id.to_string(), "MessageBody": body, "MessageGroupId": "a" }));
    let batch = bed.at(Q, "SendMessageBatch", json!({ "Entries": Vec::from_iter(entries) })).await.unwrap()["Successful"].take();

    assert!(answers.iter().all(|answer| *answer == answers[0]));
    let received = bed.receive(Q).await;
    assert_eq!(bodies(&received), ["a", "b"]);
    for (answer, message) in [(&answers[0], 0), (&batch[0], 0), (&batch[1], 1), (&batch[2], 1)] {
        assert_eq!(answer["MessageId"], received[message]["MessageId"]);
        assert_eq!(answer["SequenceNumber"], received[message]["Attributes"]["SequenceNumber"]);
    }
}

#[tokio::test]
async fn sq_21_the_scope_can_be_the_group() {
    for (scope, stored) in [("queue", 1), ("messageGroup", 2)] {
        let bed = with(json!({ "DeduplicationScope": scope }), &[]).await;

        for group in ["a", "b", "a"] {
            bed.at(Q, "SendMessage", json!({ "MessageBody": "x", "MessageGroupId": group })).await.unwrap();
        }

        assert_eq!(bed.counts(Q).await, [stored, 0, 0], "{scope}");
    }
}

#[tokio::test]
async fn sq_22_an_attempt_gets_the_same_messages_until_one_of_them_is_settled() {
    let bed = with(json!({}), &["a1", "a2"]).await;
    let attempt = async |id: &str| bed.receive_with(Q, json!({ "ReceiveRequestAttemptId": id })).await;
    let first = attempt("one").await;

    bed.pass(20);
    let (again, other) = (attempt("one").await, attempt("two").await);
    bed.pass(20);
    bed.delete(Q, &first[0]).await.expect("the repeat has renewed the leases");

    assert_eq!((bodies(&again), bodies(&other)), (vec!["a1", "a2"], vec![]));
    assert_eq!(again, first);
    assert!(attempt("one").await.is_empty());
    bed.pass(20);
    assert!(bed.delete(Q, &first[1]).await.unwrap_err().message.ends_with("The receipt handle has expired."));
}

#[tokio::test]
async fn an_expired_message_frees_its_group_also_without_a_visibility_timeout() {
    let bed = with(json!({ "MessageRetentionPeriod": "60", "VisibilityTimeout": "0" }), &["a1"]).await;
    assert_eq!(bed.counts(Q).await, [1, 0, 0]);
    bed.pass(61);
    bed.send(Q, "a2").await;

    assert_eq!(bodies(&bed.receive_with(Q, json!({ "MaxNumberOfMessages": 1 })).await), ["a2"]);
}

#[tokio::test]
async fn a_redrive_keeps_the_order_of_a_group_that_was_looked_at() {
    let sent: Vec<_> = (0..30).map(|number| format!("a{number}")).collect();
    let bed = with(json!({}), &Vec::from_iter(sent.iter().map(String::as_str))).await;
    bed.receive_with(Q, json!({ "VisibilityTimeout": 0 })).await;

    let source = bed.session.consumer(Q).unwrap();
    while source.redrive(Redrive { to: Some("dead.fifo".to_owned()), ..Redrive::up_to(100) }).await.unwrap()
        > 0
    {}

    let mut moved = Vec::new();
    while let run @ [_, ..] = &bed.receive("dead.fifo").await[..] {
        join_all(run.iter().map(|message| bed.delete("dead.fifo", message))).await;
        moved.extend_from_slice(run);
    }
    assert_eq!(bodies(&moved), sent);
}

#[tokio::test]
async fn sq_20_a_bad_entry_fails_its_whole_batch_only_in_a_fifo_queue() {
    let bed = with(json!({}), &[]).await;
    bed.create("standard", json!({})).await;
    let batch = json!({ "Entries": [
        { "Id": "empty", "MessageBody": "", "MessageGroupId": "a" },
        { "Id": "good", "MessageBody": "x", "MessageGroupId": "a" },
    ] });

    let fifo = bed.at(Q, "SendMessageBatch", batch.clone()).await.unwrap_err();
    let standard = bed.at("standard", "SendMessageBatch", batch).await.unwrap();

    assert_eq!(fifo.code, "InvalidParameterValue");
    assert_eq!(fifo.message, "No Value Found for SendMessageBatchRequestEntry.1.MessageBody.");
    assert_eq!(bed.counts(Q).await, [0, 0, 0]);
    assert_eq!(standard["Failed"][0]["Code"], "EmptyValue");
    assert_eq!(bed.counts("standard").await, [1, 0, 0]);
}

#[tokio::test]
async fn sq_22_an_expired_handle_gets_the_errors_of_aws() {
    let bed = with(json!({}), &["a1"]).await;
    let message = bed.receive(Q).await.remove(0);
    let entries = json!({ "Entries": [{ "Id": "a", "ReceiptHandle": message["ReceiptHandle"] }] });
    bed.pass(31);

    let hidden = bed.hide(Q, &message, 5).await.unwrap_err();
    let too_long = bed.hide(Q, &message, 43_201).await.unwrap_err();
    let deleted = bed.at(Q, "DeleteMessageBatch", entries).await.unwrap();

    assert!(hidden.message.ends_with("The receipt handle has expired."), "{hidden:?}");
    assert!(too_long.message.ends_with("must be an integer between 0 and 43200."), "{too_long:?}");
    assert_eq!(deleted["Failed"][0]["Code"], "ReceiptHandleIsInvalid");
}

#[tokio::test]
async fn a_lost_answer_does_not_end_the_lease_that_a_repeat_of_its_attempt_holds() {
    use narad_server::broker::{Consume, Runs, Settle};
    let bed = Bed::start().await;
    bed.create("q.fifo", json!({})).await;
    bed.send("q.fifo", "a1").await;
    let (consumer, mut runs) = (bed.session.consumer("q.fifo").unwrap(), Runs::default());
    runs.attempt = Some(7);
    let receive = async || consumer.receive(Consume::default(), runs).await.unwrap().deliveries[0].receipt;
    consumer.settle(receive().await, Settle::Undelivered).await.unwrap();
    assert_eq!(bed.counts("q.fifo").await, [1, 0, 0], "without a repeat, it goes back");
    let (lost, repeated) = (receive().await, receive().await);

    consumer.settle(lost, Settle::Undelivered).await.unwrap();

    assert_eq!(bed.receive("q.fifo").await.len(), 0);
    consumer.settle(repeated, Settle::Ack).await.unwrap();
}

#[tokio::test]
async fn sq_21_a_repeat_needs_no_room_in_a_full_queue() {
    let (bed, large) = (with(json!({}), &[]).await, "a".repeat(6000));
    bed.limit_bytes(Q, 10_000).await;
    let entry = |id: &str, body: &str| json!({ "Id": id, "MessageBody": body, "MessageGroupId": "a" });
    let first = bed.send(Q, &large).await;

    assert_eq!(bed.send(Q, &large).await["MessageId"], first["MessageId"]);
    let mixed = json!({ "Entries": [entry("1", &large), entry("2", "small")] });
    bed.at(Q, "SendMessageBatch", mixed).await.unwrap();

    let other = bed.at(Q, "SendMessage", entry("3", &"b".repeat(6000))).await;
    assert_eq!(other.unwrap_err().code, "RequestThrottled");
    assert_eq!(bodies(&bed.receive(Q).await), [&large, "small"]);
    assert_eq!(bed.rejections().await, 1);
}
