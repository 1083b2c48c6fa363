//! Move tasks.

use narad_broker::Redrive;
use narad_core::internal::testkit::{CallKind, Fault, Gate};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, arn, bodies, redrive, until};

/// Returns a broker whose queue `dead` has five messages of the queue `q`.
async fn with_dead_letters() -> Bed {
    let bed = Bed::start().await;
    bed.create("dead", json!({})).await;
    bed.create("q", json!({ "RedrivePolicy": redrive("dead", 1) })).await;
    for body in ["a", "b", "c", "d", "e"] {
        bed.send("q", body).await;
    }
    bed.receive_with("q", json!({ "VisibilityTimeout": 0 })).await;
    bed
}

async fn start(bed: &Bed, per_second: Option<u32>) -> Result<Value, String> {
    let request = json!({ "SourceArn": arn("dead"), "MaxNumberOfMessagesPerSecond": per_second });
    bed.call("StartMessageMoveTask", request).await.map_err(|refused| refused.message)
}

async fn task(bed: &Bed) -> Value {
    bed.call("ListMessageMoveTasks", json!({ "SourceArn": arn("dead") })).await.unwrap()["Results"][0].take()
}

#[tokio::test]
async fn a_task_takes_messages_back_to_their_source() {
    let bed = with_dead_letters().await;

    start(&bed, None).await.unwrap();
    until(async || task(&bed).await["ApproximateNumberOfMessagesMoved"] == 5).await;

    let task = task(&bed).await;
    assert_eq!(task["Status"], "COMPLETED");
    assert_eq!(
        (&task["ApproximateNumberOfMessagesMoved"], &task["ApproximateNumberOfMessagesToMove"]),
        (&json!(5), &json!(5))
    );
    assert_eq!(bed.counts("dead").await, [0, 0, 0]);
    let back = bed.receive("q").await;
    assert_eq!((bodies(&back).len(), &back[0]["Attributes"]["ApproximateReceiveCount"]), (5, &json!("1")));
    let refused = bed.call("StartMessageMoveTask", json!({ "SourceArn": arn("q") })).await.unwrap_err();
    assert_eq!(refused.message, "Source queue must be configured as a Dead Letter Queue.");
}

#[tokio::test]
async fn a_task_runs_although_its_client_has_left_while_it_was_stored() {
    let (bed, gate) = (with_dead_letters().await, Gate::new());
    until(async || bed.counts("dead").await[0] == 5).await;
    bed.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("meta.redb"));
    let client = bed.begin("StartMessageMoveTask", json!({ "SourceArn": arn("dead") })).await;
    until(async || gate.arrived() == 1).await;

    client.set_zero_linger().unwrap();
    drop(client);
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    gate.open();

    until(async || bed.counts("q").await[0] == 5).await;
}

#[tokio::test]
async fn one_task_runs_at_a_time_and_a_cancel_leaves_the_rest() {
    let bed = with_dead_letters().await;
    let handle = start(&bed, Some(1)).await.unwrap();

    let second = start(&bed, None).await;
    bed.call("CancelMessageMoveTask", handle).await.unwrap();
    until(async || task(&bed).await["Status"] == "CANCELLED").await;

    assert!(second.unwrap_err().starts_with("There is already a task running."));
    let moved = task(&bed).await["ApproximateNumberOfMessagesMoved"].as_u64().unwrap() as usize;
    assert!(moved < 5);
    assert_eq!((bed.counts("q").await[0], bed.counts("dead").await[0]), (moved, 5 - moved));
}

#[tokio::test]
async fn a_task_fails_with_its_broker_and_another_one_can_start() {
    for is_killed in [false, true] {
        let bed = with_dead_letters().await;
        start(&bed, Some(1)).await.unwrap();

        let bed = if is_killed { bed.crash().await } else { bed.restart().await };
        bed.pass(if is_killed { 61 } else { 0 });

        assert_eq!(task(&bed).await["Status"], "FAILED");
        start(&bed, None).await.unwrap();
        until(async || task(&bed).await["Status"] == "COMPLETED").await;
        assert!(bed.counts("q").await[0] >= 5);
    }
}

#[tokio::test]
async fn a_task_fails_if_a_message_has_no_queue_to_go_back_to() {
    let bed = with_dead_letters().await;
    bed.send("dead", "sent directly").await;

    start(&bed, None).await.unwrap();
    until(async || task(&bed).await["Status"] != "RUNNING").await;

    assert_eq!(task(&bed).await["FailureReason"], "CouldNotDetermineMessageSource");
    assert_eq!(bodies(&bed.receive("dead").await), ["sent directly"]);
}

#[tokio::test]
async fn a_task_does_not_revive_expired_messages() {
    let bed = Bed::start().await;
    bed.create("dead", json!({ "MessageRetentionPeriod": "60" })).await;
    bed.create("q", json!({ "RedrivePolicy": redrive("dead", 1) })).await;
    for (body, count) in [("expired", 1), ("young", 2)] {
        bed.send("q", body).await;
        bed.receive_with("q", json!({ "VisibilityTimeout": 0 })).await;
        until(async || bed.counts("dead").await[0] == count).await;
        bed.pass(40);
    }

    start(&bed, None).await.unwrap();
    until(async || task(&bed).await["Status"] == "COMPLETED").await;

    assert_eq!(task(&bed).await["ApproximateNumberOfMessagesToMove"], 1);
    assert_eq!(bodies(&bed.receive("q").await), ["young"]);
}

#[tokio::test]
async fn a_redrive_moves_as_many_messages_as_its_destination_has_room_for() {
    let bed = Bed::start().await;
    for queue in ["from", "to"] {
        bed.create(queue, json!({})).await;
    }
    bed.limit_bytes("to", 35_000).await;
    for _ in 0..5 {
        bed.send("from", &"x".repeat(10_000)).await;
    }

    let moved = bed
        .session
        .consumer("from")
        .unwrap()
        .redrive(Redrive { to: Some("to".to_owned()), ..Redrive::up_to(100) })
        .await
        .unwrap();

    assert_eq!((moved, bed.counts("from").await, bed.counts("to").await), (3, [2, 0, 0], [3, 0, 0]));
    assert_eq!(bed.rejections().await, 1, "the first that did not fit");
}
