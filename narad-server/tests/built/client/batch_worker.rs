//! A handler for batches, and the reasons of dead letters.

use std::{future::pending, time::Duration};

use narad_client::{ErrorKind, Failure, Message};
use tokio::sync::mpsc;

use super::{broker_with, produce, stored, text, texts, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_batch_comes_again_one_by_one_and_only_the_bad_message_dies() {
    let (_broker, client) = broker_with(|topic| topic.dead_letter("dead")).await;
    produce(&client, &["a", "b", "c", "d", "bad", "e", "f"]).await;
    let (report, mut calls) = mpsc::unbounded_channel();
    let worker = client.batch_worker("t", 3, move |messages: Vec<Message>| {
        let call = texts(&messages).join(" ");
        let result = if call.contains("bad") { Err(Failure::reject("no good")) } else { Ok(()) };
        report.send(call).unwrap();
        async { result }
    });

    let lag =
        async || client.topic("t").await.unwrap().get("partition_stats").unwrap()[0]["lag_messages"].clone();
    worker.run_until(until(async || lag().await == 0)).await.unwrap();

    let mut calls: Vec<_> = std::iter::from_fn(|| calls.try_recv().ok()).collect();
    calls.sort();
    assert_eq!(calls, ["a b c", "bad", "d", "d bad e", "e", "f"]);
    let dead = stored(&client, "dead").await;
    assert_eq!(texts(&dead), ["bad"]);
    assert_eq!(dead[0].header("narad-dead-reason"), Some("no good"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_has_the_last_error_or_panic_of_its_handler_as_its_reason() {
    let (_broker, client) = broker_with(|topic| topic.dead_letter("dead").max_deliveries(2)).await;
    produce(&client, &["error", "long", "panic"]).await;
    let worker = client.worker("t", |message| async move {
        match text(&message) {
            "error" => Err(format!("line one\n& try {}", message.deliveries).into()),
            "long" => Err("€".repeat(500).into()),
            _ => panic!("on purpose"),
        }
    });

    let all_dead = until(async || stored(&client, "dead").await.len() == 3);
    worker.backoff(Duration::ZERO, Duration::ZERO).run_until(all_dead).await.unwrap();

    let dead = stored(&client, "dead").await;
    let reason =
        |payload| dead.iter().find(|one| text(one) == payload).unwrap().header("narad-dead-reason").unwrap();
    assert_eq!(reason("error"), "line one\n& try 2");
    assert_eq!(reason("long"), "€".repeat(341));
    assert!(reason("panic").contains("on purpose"), "{}", reason("panic"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_out_of_bounds_is_named() {
    let (_broker, client) = broker_with(|topic| topic).await;

    for size in [0, 101] {
        let error =
            client.batch_worker("t", size, |_| async { Ok(()) }).run_until(pending()).await.unwrap_err();

        assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("size"), "{error}");
    }
}
