//! MS-30 to MS-35: dead-letter topics, and moving messages back from them.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad};

async fn start() -> Narad {
    let narad = Narad::start().await;
    narad.create("dead").await;
    let topic = json!({"name": "t", "dead_letter": "dead", "max_deliveries": 2}).to_string();
    let topic = narad.post("/v1/topics", topic).await.is(201).json();
    assert_eq!((&topic["dead_letter"], &topic["max_deliveries"]), (&json!("dead"), &json!(2)));
    narad
}

fn headers(message: &Value) -> Value {
    message["headers"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_goes_back_untouched_does_not_count_as_delivered() {
    let narad = start().await;
    narad.put("t", "partition=0", "x").await.is(202);
    let first = narad.take_next("t", "").await;
    for query in ["untouched=true", "extend=0&untouched=yes", "extend=0&untouched=true&retry_after=1s"] {
        assert!(narad.settle("t", &first, query).await.error(400).contains("untouched"), "{query}");
    }
    narad.settle("t", &first, "extend=0").await.is(204);
    for _ in 0..3 {
        let last = narad.take_next("t", "").await;
        assert_eq!(last["deliveries"], 2);
        narad.settle("t", &last, "extend=0&untouched=true").await.is(204);
    }
    assert_eq!(narad.take("dead", "").await, None);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_31_ms_33_a_message_moves_after_its_last_lease() {
    let narad = start().await;
    let body =
        json!({"messages": [{"payload": {"n": 1}, "key": "k", "headers": {"Color": "red"}}]}).to_string();
    narad.post("/v1/topics/t/produce/batch", body).await.is(202);
    let first = narad.take_next("t", "").await;
    narad.settle("t", &first, "extend=0").await.is(204);
    let second = narad.take_next("t", "visibility=1s").await;

    let dead = narad.take_next("dead", "").await;
    assert_eq!(
        (&dead["payload"], &dead["key"], &dead["deliveries"]),
        (&json!({"n": 1}), &json!("k"), &json!(1))
    );
    let expected = json!({
        "Color": "red", "narad-dead-topic": "t", "narad-dead-partition": second["partition"].to_string(),
        "narad-dead-offset": "0", "narad-dead-deliveries": "2", "narad-dead-reason": "expired",
    });
    assert_eq!(headers(&dead), expected);
    assert_eq!(narad.take("t", "").await, None);
    narad.settle("t", &second, "").await.error(410);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_31_the_last_lease_ends_after_a_restart_and_a_deleted_topic_is_waited_for() {
    let narad = start().await;
    narad.put("t", "partition=1", "x").await.is(202);
    let first = narad.take_next("t", "group=g&start=earliest").await;
    narad.settle("t", &first, "group=g&extend=0").await.is(204);
    let last = narad.take_next("t", "group=g").await;
    narad.send(Method::DELETE, "/v1/topics/dead", "").await.is(204);

    let dir = narad.stop().await;
    let narad = Narad::start_in(dir, |_| {}).await;
    narad.settle("t", &last, "group=g&extend=0").await.is(204);
    assert_eq!(narad.take("t", "group=g").await, None, "it waits for its dead-letter topic");
    let other = narad.take_next("t", "").await;
    assert_eq!(other["payload"], "x", "the other group is not concerned");
    narad.settle("t", &other, "reject=true").await.error(409);
    narad.settle("t", &other, "extend=1").await.is(204);
    narad.create("dead").await;
    let dead = headers(&narad.take_next("dead", "").await);
    assert_eq!((&dead["narad-dead-group"], &dead["narad-dead-deliveries"]), (&json!("g"), &json!("2")));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_32_a_rejected_message_moves_at_once() {
    let narad = start().await;
    for n in 0..3 {
        narad.put("t", "partition=0", &n.to_string()).await.is(202);
    }
    let first = narad.take_next("t", "").await;
    for (query, name) in [("reject=true&extend=0", "extend"), ("reject=1", "reject"), ("reason=x", "reason")]
    {
        assert!(narad.settle("t", &first, query).await.error(400).contains(name), "{query}");
    }
    let long = format!("reject=true&reason={}", "x".repeat(1025));
    assert!(narad.settle("t", &first, &long).await.error(400).contains("reason"));
    narad.settle("t", &first, "reject=true&reason=no+such+order").await.is(204);
    let dead = narad.take_next("dead", "").await;
    assert_eq!(headers(&dead)["narad-dead-reason"], "no such order");
    let rest = narad.get("/v1/topics/t/consume?max=5").await.is(200).json();
    let handles: Vec<_> =
        rest["messages"].as_array().unwrap().iter().map(|one| &one["receipt_handle"]).collect();
    let body = json!({"receipt_handles": handles}).to_string();
    let results = narad.post("/v1/topics/t/ack?reject=true", body).await.is(200).json();
    assert_eq!(results, json!({"results": [{"status": 204}, {"status": 204}]}));
    assert_eq!(headers(&narad.take_next("dead", "").await)["narad-dead-reason"], "rejected");

    narad.create("plain").await;
    narad.put("plain", "", "x").await.is(202);
    let message = narad.take_next("plain", "").await;
    assert!(narad.settle("plain", &message, "reject=true").await.error(409).contains("no dead-letter topic"));
    narad.settle("plain", &message, "").await.is(204);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_34_ms_35_dead_letters_go_back_to_the_group_in_which_they_died() {
    let narad = start().await;
    narad.create("copy").await;
    narad.post("/v1/topics/t/children", json!({"child": "copy"}).to_string()).await.is(200);
    narad.put("t", "partition=0", "x").await.is(202);
    let message = narad.take_next("t", "group=g&start=earliest").await;
    let other = narad.take_next("t", "").await;
    narad.settle("t", &other, "").await.is(204);
    narad.settle("t", &message, "group=g&reject=true").await.is(204);
    let copy = narad.take_next("copy", "").await;
    narad.settle("copy", &copy, "").await.is(204);
    narad.put("dead", "partition=0", "never died").await.is(202);
    narad
        .until("/v1/topics/dead", |answer| {
            let partitions = answer.json()["partition_stats"].as_array().unwrap().clone();
            partitions.iter().map(|one| one["lag_messages"].as_u64().unwrap()).sum::<u64>() == 2
        })
        .await;

    let stayed = ["messages that are no dead letters move only to a topic that you name"];
    for (body, moved) in [("", 1), ("{}", 0)] {
        let answer = narad.post("/v1/topics/dead/redrive", body).await.is(200).json();
        assert_eq!(answer, json!({"moved": moved, "stayed": stayed}));
    }
    let back = narad.take_next("t", "group=g").await;
    assert_eq!((&back["payload"], &headers(&back)), (&json!("x"), &json!({"narad-group": "g"})));
    assert_eq!(back["deliveries"], 1);
    let is_copied = |answer: &Answer| {
        let child = &answer.json()["children"][0];
        child["lag_complete"] == true && child["lag_messages"] == 0
    };
    narad.until("/v1/topics/t/children", is_copied).await;
    assert_eq!(narad.take("t", "").await, None, "the default group had it");
    assert_eq!(narad.take("copy", "").await, None, "the child had it");

    let body = json!({"to": "copy", "max": 5}).to_string();
    assert_eq!(narad.post("/v1/topics/dead/redrive", body).await.is(200).json(), json!({"moved": 1}));
    assert_eq!(narad.take_next("copy", "").await["payload"], "never died");
    for (body, status) in
        [(json!({"to": "none"}), 404), (json!({"max": 0}), 400), (json!({"to": "dead"}), 400)]
    {
        narad.post("/v1/topics/dead/redrive", body.to_string()).await.error(status);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_34_a_redrive_keeps_the_time_and_the_order_of_messages() {
    let narad = Narad::start().await;
    narad.post("/v1/topics", json!({"name": "from", "ordered": true}).to_string()).await.is(201);
    narad.create("to").await;
    narad.put("from", "partition=0&deliver_after=1h", "late").await.is(202);
    for payload in ["a0", "a1", "a2"] {
        narad.put("from", "partition=1&key=a", payload).await.is(202);
    }
    let first = narad.take_next("from", "partition=1").await;
    let all_are_there = |answer: &Answer| {
        let partitions = answer.json()["partition_stats"].as_array().unwrap().clone();
        partitions.iter().map(|one| one["lag_messages"].as_u64().unwrap()).sum::<u64>() == 4
    };
    narad.until("/v1/topics/from", all_are_there).await;
    let redrive = async || {
        let answer = narad.post("/v1/topics/from/redrive", json!({"to": "to"}).to_string()).await;
        answer.is(200).json()["moved"].as_u64().unwrap()
    };
    assert_eq!(redrive().await, 0, "a0 is not settled");
    narad.settle("from", &first, "").await.is(204);
    assert_eq!(redrive().await, 2);
    for payload in ["a1", "a2"] {
        assert_eq!(narad.take_next("to", "").await["payload"], payload);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_34_messages_that_must_stay_do_not_hold_up_a_redrive() {
    const LATE: usize = 150;
    let narad = Narad::start().await;
    narad.post("/v1/topics", json!({"name": "from", "partitions": 1}).to_string()).await.is(201);
    narad.create("to").await;
    let late = vec![json!({"payload": "late", "deliver_after_ms": 3_600_000}); LATE];
    narad.post("/v1/topics/from/produce/batch", json!({"messages": late}).to_string()).await.is(202);
    narad.put("from", "", "now").await.is(202);

    let answer = narad.post("/v1/topics/from/redrive", json!({"to": "to"}).to_string()).await;

    assert_eq!(answer.is(200).json(), json!({"moved": 1}));
    assert_eq!(narad.take_next("to", "").await["payload"], "now");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_30_ms_31_a_deleted_dead_letter_topic_is_missed_and_cannot_come_back_with_a_delay() {
    let narad = start().await;
    narad.create("parent").await;
    narad.send(Method::DELETE, "/v1/topics/dead", "").await.is(204);
    narad.put("t", "", "x").await.is(202);
    let message = narad.take_next("t", "").await;
    assert!(
        narad
            .settle("t", &message, "reject=true")
            .await
            .error(409)
            .contains("dead of topic t does not exist")
    );
    assert!(narad.get("/readyz").await.is(200).text.contains("dead-letter topic dead"));
    let delayed = json!({"name": "dead", "parent": "parent", "fanout_delay_ms": 60_000}).to_string();
    assert!(narad.post("/v1/topics", delayed).await.error(409).contains("delay"));
    narad.create("dead").await;
    narad.settle("t", &message, "reject=true").await.is(204);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_30_settings_that_are_refused() {
    let narad = start().await;
    let patch = async |topic: &str, change: Value| {
        narad.send(Method::PATCH, &format!("/v1/topics/{topic}"), change.to_string()).await
    };
    patch("t", json!({"dead_letter": "none"})).await.error(404);
    patch("t", json!({"dead_letter": "t"})).await.error(400);
    patch("t", json!({"max_deliveries": 1001})).await.error(400);
    patch("dead", json!({"max_deliveries": 3})).await.error(400);
    assert!(patch("dead", json!({"dead_letter": "t"})).await.error(400).contains("circle"));
    narad.post("/v1/topics", json!({"name": "u", "max_deliveries": 3}).to_string()).await.error(400);
    let child = json!({"name": "late", "parent": "t", "fanout_delay_ms": 1000}).to_string();
    narad.post("/v1/topics", child).await.is(201);
    assert!(patch("t", json!({"dead_letter": "late"})).await.error(400).contains("delay"));
    narad.post("/v1/topics/dead/children", json!({"child": "t"}).to_string()).await.error(409);
    narad.create("p").await;
    let attach = json!({"child": "dead", "delay_ms": 1000}).to_string();
    assert!(narad.post("/v1/topics/p/children", attach).await.error(409).contains("dead letters of t"));

    let without = patch("t", json!({"dead_letter": ""})).await.is(200).json();
    assert_eq!((without.get("dead_letter"), without.get("max_deliveries")), (None, None));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_always_fails_is_named_until_it_has_a_dead_letter_topic() {
    let narad = Narad::start().await;
    narad.create("dead").await;
    narad
        .post("/v1/topics", json!({"name": "t", "max_acked_ahead_per_partition": 3}).to_string())
        .await
        .is(201);
    for n in 0..9 {
        narad.put("t", "partition=0", &n.to_string()).await.is(202);
    }
    let failing = narad.take_next("t", "").await;
    let mut acked = 0;
    while let Some(message) = narad.take("t", "").await {
        narad.settle("t", &message, "").await.is(204);
        acked += 1;
    }
    assert_eq!(acked, 8);
    narad.settle("t", &failing, "extend=0").await.is(204);
    let failing = narad.take_next("t", "").await;
    assert_eq!((&failing["payload"], narad.take("t", "").await), (&json!(0), None));
    narad.settle("t", &failing, "extend=0").await.is(204);
    let ready = narad.get("/readyz").await.is(200).text;
    assert!(ready.contains("t/0: message 0 was delivered"), "{ready}");

    let change = json!({"dead_letter": "dead", "max_deliveries": 2}).to_string();
    narad.send(Method::PATCH, "/v1/topics/t", change).await.is(200);
    assert_eq!(narad.take_next("dead", "").await["payload"], 0);
    assert_eq!(narad.take("t", "").await, None);
    assert!(!narad.get("/readyz").await.text.contains("t/0"));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_has_the_reason_of_its_last_nack() {
    let narad = start().await;
    narad.put("t", "", "x").await.is(202);
    let first = narad.take_next("t", "").await;
    let long = format!("extend=0&reason={}", "x".repeat(1025));
    for query in ["extend=1&reason=x", "extend=0&untouched=true&reason=x", &long] {
        assert!(narad.settle("t", &first, query).await.error(400).starts_with("reason"), "{query}");
    }

    narad.settle("t", &first, "extend=0&reason=first").await.is(204);
    narad.settle("t", &first, "extend=0&reason=late").await.error(410);
    let last = json!({"receipt_handles": [narad.take_next("t", "").await["receipt_handle"]]});
    narad.post("/v1/topics/t/ack?extend=0&retry_after=1h&reason=no+database", last.to_string()).await.is(200);

    let dead = headers(&narad.take_next("dead", "").await);
    assert_eq!(
        (&dead["narad-dead-reason"], &dead["narad-dead-deliveries"]),
        (&json!("no database"), &json!("2"))
    );
    narad.stop().await;
}
