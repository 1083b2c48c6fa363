//! MS-34, MS-35: a redrive passes the checks of a produce, ends, and finds the first origin of a message.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    http_support::{Answer, Narad},
    secured::Secured,
};

#[easy_ext::ext]
impl Narad {
    /// Waits until the only partition of a topic ends at `end`.
    async fn reaches(&self, topic: &str, end: u64) {
        let is_there = |answer: &Answer| answer.json()["partition_stats"][0]["high_watermark"] == end;
        self.until(&format!("/v1/topics/{topic}"), is_there).await;
    }

    async fn redrive(&self, topic: &str, body: Value) -> Answer {
        self.post(&format!("/v1/topics/{topic}/redrive"), body.to_string()).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_34_what_a_produce_may_not_store_stays_and_holds_up_nothing() {
    let narad = Narad::start().await;
    narad.create_single("junk", json!({})).await;
    narad.create_single("payments", json!({"schema": {"type": "integer"}})).await;
    narad.create_single("later", json!({"parent": "payments", "fanout_delay_ms": 600_000})).await;
    narad.put("junk", "", "no JSON").await.is(202);
    narad.put("junk", "", "7").await.is(202);
    narad.reaches("junk", 2).await;

    assert!(narad.redrive("junk", json!({"to": "later"})).await.error(409).contains("delay"));
    assert_eq!(narad.redrive("junk", json!({"to": "payments"})).await.is(200).json()["moved"], 1);
    assert!(narad.redrive("junk", json!({"to": "payments"})).await.error(400).contains("schema"));

    assert_eq!(narad.take_next("payments", "").await["payload"], 7);
    let stayed = narad.take_next("junk", "").await;
    assert_eq!((&stayed["payload"], &stayed["deliveries"]), (&json!("no JSON"), &json!(1)));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_35_a_dead_letter_stays_if_its_topic_has_got_a_schema_that_refuses_it() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({})).await;
    narad.create_single("t", json!({"dead_letter": "dead"})).await;
    narad.put("t", "", "no JSON").await.is(202);
    narad.reject_next("t", "").await;
    narad.reaches("dead", 1).await;
    narad
        .send(Method::PATCH, "/v1/topics/t", json!({"schema": {"type": "integer"}}).to_string())
        .await
        .is(200);

    let answer = narad.redrive("dead", json!({})).await.is(200).json();

    assert_eq!(answer["moved"], 0);
    let cause = answer["stayed"][0].as_str().unwrap();
    assert!(cause.starts_with("not moved to t: ") && cause.contains("schema"), "{cause}");
    assert_eq!(narad.take_next("dead", "").await["payload"], "no JSON");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_34_a_message_that_dies_again_lies_behind_the_ends_of_its_redrive() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({})).await;
    narad.create_single("t", json!({"dead_letter": "dead"})).await;
    narad.put("t", "", "x").await.is(202);

    for (end, moved) in [(1, 1), (2, 0)] {
        narad.reject_next("t", "").await;
        narad.reaches("dead", end).await;
        assert_eq!(narad.redrive("dead", json!({"before": [1]})).await.is(200).json()["moved"], moved);
    }

    assert_eq!(narad.take_next("dead", "").await["deliveries"], 1);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_34_one_request_does_not_move_what_arrives_meanwhile() {
    let narad = Narad::start_with(|config| config.fanout.linger_ms = 0).await;
    narad.create_single("from", json!({})).await;
    narad.create_single("to", json!({})).await;
    // Each moved message comes back as a copy.
    narad.post("/v1/topics/to/children", json!({"child": "from"}).to_string()).await.is(200);
    let batch = json!({"messages": vec![json!({"payload": "x".repeat(2000)}); 450]});
    narad.post("/v1/topics/from/produce/batch", batch.to_string()).await.is(202);
    narad.reaches("from", 450).await;

    assert_eq!(narad.redrive("from", json!({"to": "to"})).await.is(200).json()["moved"], 450);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_33_a_message_that_dies_again_keeps_its_first_origin() {
    let narad = Narad::start().await;
    narad.create_single("last", json!({})).await;
    for (name, dead_letter) in [("parked", "last"), ("retry", "parked"), ("jobs", "retry")] {
        narad.create_single(name, json!({"dead_letter": dead_letter})).await;
    }
    narad.put("jobs", "", "job").await.is(202);
    narad.send(Method::PUT, "/v1/topics/jobs/groups/billing", r#"{"start":"earliest"}"#).await.is(201);
    narad.reject_next("jobs", "group=billing").await;
    narad.reject_next("retry", "").await;

    let headers = narad.reject_next("parked", "").await["headers"].clone();

    assert_eq!((&headers["narad-dead-topic"], headers.get("narad-dead-group")), (&json!("retry"), None));
    assert_eq!(
        (&headers["narad-first-topic"], &headers["narad-first-group"]),
        (&json!("jobs"), &json!("billing"))
    );
    for (topic, end) in [("last", 1), ("parked", 2)] {
        narad.reaches(topic, end).await;
        assert_eq!(narad.redrive(topic, json!({})).await.is(200).json()["moved"], 1, "{topic}");
    }
    narad.reaches("jobs", 2).await;
    assert_eq!(narad.take_next("jobs", "group=billing").await["headers"], json!({"narad-group": "billing"}));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_moves_only_the_chosen_group_and_reason() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({})).await;
    narad.create_single("t", json!({"dead_letter": "dead", "max_deliveries": 1})).await;
    // More than one batch of messages that never died lies before the dead letters.
    let batch = json!({"messages": vec![json!({"payload": "never died"}); 150]});
    narad.post("/v1/topics/dead/produce/batch", batch.to_string()).await.is(202);
    for reason in ["timeout+1", "no+user", "timeout+2", "timeout+3"] {
        narad.put("t", "", reason).await.is(202);
        for (group, start) in [("", ""), ("group=g", "start=earliest")] {
            let message = narad.take_next("t", &format!("{group}&{start}")).await;
            narad.settle("t", &message, &format!("{group}&extend=0&reason={reason}")).await.is(204);
        }
    }
    narad.reaches("dead", 158).await;
    let moved = async |body| narad.redrive("dead", body).await.is(200).json()["moved"].clone();

    assert!(narad.redrive("dead", json!({"reason": ""})).await.error(400).starts_with("reason"));
    assert!(narad.redrive("dead", json!({"group": "a b"})).await.error(400).starts_with("group"));
    assert_eq!(moved(json!({"group": "other"})).await, 0);
    assert_eq!(moved(json!({"group": "g", "reason": "timeout", "max": 2})).await, 2);
    assert_eq!(moved(json!({"group": "g", "reason": "timeout"})).await, 1);
    assert_eq!(moved(json!({"reason": "user"})).await, 2);
    assert_eq!(narad.take_next("t", "").await["payload"], "no+user");
    assert_eq!(moved(json!({"group": "", "to": "t"})).await, 3);

    assert_eq!(narad.take_next("dead", "").await["deliveries"], 1, "a message that stays was not delivered");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_of_selective_redrives_goes_on_where_the_last_one_ended() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({})).await;
    narad.create_single("t", json!({"dead_letter": "dead"})).await;
    for reason in ["other", "chosen", "chosen", "other"] {
        narad.put("t", "", reason).await.is(202);
        let message = narad.take_next("t", "").await;
        narad.settle("t", &message, &format!("reject=true&reason={reason}")).await.is(204);
    }
    let step = async |reason: &str, from: Value| {
        narad.redrive("dead", json!({"reason": reason, "max": 1, "from": from})).await.is(200).json()
    };

    // As after a restart, the queue has not seen the messages before `from`.
    assert_eq!(step("chosen", json!([2])).await, json!({"moved": 1, "next": [2]}));
    assert_eq!(step("chosen", json!([2])).await, json!({"moved": 1, "next": [4]}));
    assert_eq!(step("other", json!([4])).await, json!({"moved": 0, "next": [4]}));
    assert_eq!(step("other", json!(null)).await["moved"], 1);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_reason_counts_as_none() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({})).await;
    narad.create_single("t", json!({"dead_letter": "dead"})).await;
    narad.put("t", "", "a").await.is(202);

    narad.settle("t", &narad.take_next("t", "").await, "reject=true&reason=").await.is(204);

    assert_eq!(narad.redrive("dead", json!({"reason": "rejected"})).await.is(200).json()["moved"], 1);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_35_a_redrive_names_a_topic_or_group_that_is_gone_once() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({})).await;
    for (topic, query) in [("gone", ""), ("grouped", "group=g"), ("kept", "")] {
        narad.create_single(topic, json!({"dead_letter": "dead"})).await;
        if !query.is_empty() {
            narad.send(Method::PUT, &format!("/v1/topics/{topic}/groups/g"), "{}").await.is(201);
        }
        for _ in 0..2 {
            narad.put(topic, "", "x").await.is(202);
            narad.reject_next(topic, query).await;
        }
    }
    narad.reaches("dead", 6).await;
    for path in ["/v1/topics/gone", "/v1/topics/grouped/groups/g"] {
        narad.send(Method::DELETE, path, "").await.is(204);
    }

    let answer = narad.redrive("dead", json!({})).await.is(200).json();

    let stayed =
        ["not moved to gone: the topic does not exist", "not moved to grouped: its group g does not exist"];
    assert_eq!(answer, json!({"moved": 2, "stayed": stayed}));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_35_a_redrive_names_a_missing_grant_and_not_whether_the_topic_exists() {
    let narad = Secured::start().await;
    narad.root(Method::POST, "/v1/topics", &json!({"name": "dead"})).await.is(201);
    narad.root(Method::POST, "/v1/topics", &json!({"name": "t", "dead_letter": "dead"})).await.is(201);
    narad.root(Method::POST, "/v1/topics/t/produce", &json!("x")).await.is(202);
    let taken = narad.root(Method::GET, "/v1/topics/t/consume?wait=10s", &Value::Null).await.is(200).json();
    let handle = taken["receipt_handle"].as_str().unwrap();
    let reject = format!("/v1/topics/t/ack?reject=true&receipt_handle={handle}");
    narad.root(Method::POST, &reject, &Value::Null).await.is(204);
    narad.user("ann", "a password", json!([{"action": "consume", "patterns": ["dead"]}])).await;
    let redrive = async || {
        narad.ask("ann", "a password", Method::POST, "/v1/topics/dead/redrive", &Value::Null).await.is(200)
    };

    let before = redrive().await.json();
    narad.root(Method::DELETE, "/v1/topics/t", &Value::Null).await.is(204);
    let after = redrive().await.json();

    assert_eq!(before, json!({"moved": 0, "stayed": ["not moved to t: user ann has no grant to produce t"]}));
    assert_eq!(after, before);
    narad.stop().await;
}
