//! Headers, delivery times, consumer groups and dead letters from the command line, with a real broker.

use serde_json::json;
use test_support::http_support::Narad;

use super::stub::{self, Ran};

/// Runs `narad` with these words. It must succeed.
pub(super) async fn narad(broker: &Narad, words: &str) -> Ran {
    let words: Vec<&str> = words.split(' ').collect();
    let ran = stub::narad(&broker.url(""), &words, b"").await;
    assert_eq!(ran.status, 0, "narad {words:?}: {}", ran.stderr);
    ran
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_goes_there_and_back() {
    let broker = Narad::start().await;
    narad(&broker, "topic add orders-dead").await;
    narad(&broker, "topic add orders --ordered").await;
    narad(&broker, "topic edit orders --max-deliveries 1 --dead-letter orders-dead").await;
    narad(&broker, "sub orders --group billing --wait 0").await;
    narad(&broker, "pub orders hello -H Language=en --idempotency-key a").await;
    narad(&broker, "pub orders hello -H Language=en --idempotency-key a").await;
    narad(&broker, "pub orders later --deliver-after 1h").await;

    let got = narad(&broker, "--json sub orders --group billing --start earliest --wait 1s").await;
    let got = got.objects();
    assert_eq!(got.len(), 1, "{got:?}");
    assert_eq!((&got[0]["headers"], &got[0]["deliveries"]), (&json!({"language": "en"}), &json!(1)));
    let groups = narad(&broker, "--json topic groups orders").await.objects();
    assert_eq!((&groups[0]["name"], &groups[0]["lag_messages"]), (&json!("billing"), &json!(1)));
    let shown = narad(&broker, "topic info orders").await.text();
    for fact in
        ["dead letters        orders-dead", "max deliveries      1", "one message of a key", "version 3"]
    {
        assert!(shown.contains(fact), "{fact} is not in {shown}");
    }

    // No consumer acks it, so its only lease runs out.
    broker.get("/v1/topics/orders/consume?visibility=1s").await.is(200);
    broker.get("/v1/topics/orders-dead/consume?wait=10s&visibility=1s").await.is(200);
    tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
    assert_eq!(narad(&broker, "topic redrive orders-dead").await.text(), "moved 1 message\n");
    assert_eq!(narad(&broker, "sub orders --raw --wait 1s").await.text(), "hello\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_that_cannot_be_sent_are_refused() {
    for header in ["Language", "=en", "a b=c", "a=b\nc"] {
        let ran = stub::narad("http://127.0.0.1:1", &["pub", "orders", "x", "-H", header], b"").await;
        assert_eq!(ran.status, 2, "{header}: {}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_peeks_for_a_group_removes_it_and_says_what_it_changed() {
    let broker = Narad::start().await;
    narad(&broker, "topic add dead").await;
    narad(&broker, "topic add t --partitions 1").await;
    for payload in ["one", "two"] {
        narad(&broker, &format!("pub t {payload}")).await;
    }
    broker.get("/v1/topics/t/consume?partition=0&offset=1&max=1&wait=10s").await.is(200);
    narad(&broker, "sub t --group g --start earliest --max 1").await;

    let peeked = narad(&broker, "sub t --group g --peek").await.text();
    let removed = narad(&broker, "topic groups t --remove g").await.text();
    let changed =
        narad(&broker, "topic edit t --codec zstd --dead-letter dead --max-deliveries 3").await.text();

    assert_eq!((&*peeked, &*removed), ("two\n", "deleted the group g of t\n"));
    assert!(narad(&broker, "--json topic groups t").await.objects().is_empty());
    for part in ["1 partition,", "codec zstd", "dead letters to dead after delivery 3"] {
        assert!(changed.contains(part), "{changed}");
    }
    assert!(narad(&broker, "topic schema t --remove").await.text().starts_with("removed the schema of t"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_that_the_json_parser_reserves_is_shown_in_a_header_and_in_a_payload() {
    let broker = Narad::start().await;
    narad(&broker, "topic add t --partitions 1").await;
    let headers = r#""headers":{"$serde_json::private::RawValue":"x"}"#;
    let batch = format!(r#"{{"messages":[{{"payload":1,{headers}}}]}}"#);
    broker.post("/v1/topics/t/produce/batch", batch).await.is(202);
    broker.post("/v1/topics/t/produce", r#"{"$serde_json::private::RawValue":"y"}"#).await.is(202);

    let lines = narad(&broker, "--json sub t --max 2").await.text();

    assert!(lines.contains(headers), "{lines}");
    assert!(lines.contains(r#""payload":"{\"$serde_json::private::RawValue\":\"y\"}""#), "{lines}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_22_sub_says_what_its_expired_group_has_lost() {
    let broker = Narad::start_with(|config| config.topic.group_expiry_ms = 1000).await;
    narad(&broker, "topic add t --partitions 1").await;
    narad(&broker, "sub t --group g --wait 0").await;
    broker.until("/v1/topics/t/groups", |answer| answer.json()["groups"] == json!([])).await;
    for payload in ["lost", "kept"] {
        narad(&broker, &format!("pub t {payload}")).await;
    }
    narad(&broker, "topic trim t --partition 0 --before 1").await;

    let told = stub::narad(&broker.url(""), &["sub", "t", "--group", "g", "--wait", "0"], b"").await;

    assert!(told.status == 1 && told.stderr.contains("has lost messages"), "{}", told.stderr);
    let next = broker.until("/v1/topics/t/consume?group=g", |answer| answer.status == 200).await;
    assert_eq!(next.json()["payload"], "kept");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_redrives_by_group_and_reason() {
    let broker = Narad::start().await;
    narad(&broker, "topic add dead").await;
    narad(&broker, "topic add t --dead-letter dead").await;
    for reason in ["timeout", "invalid"] {
        narad(&broker, "pub t x").await;
        let message = broker.get("/v1/topics/t/consume?group=g&start=earliest&wait=10s").await.is(200).json();
        let handle = message["receipt_handle"].as_str().unwrap();
        broker
            .post(
                &format!("/v1/topics/t/ack?group=g&reject=true&reason={reason}&receipt_handle={handle}"),
                "",
            )
            .await
            .is(204);
    }

    let of_other = narad(&broker, "topic redrive dead --group other").await.text();
    let chosen = narad(&broker, "topic redrive dead --group g --reason time").await.text();

    assert_eq!((&*of_other, &*chosen), ("moved 0 messages\n", "moved 1 message\n"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_names_the_senders_of_dead_letters_and_why_a_letter_stays() {
    let broker = Narad::start().await;
    narad(&broker, "topic add dead").await;
    narad(&broker, "topic add t --dead-letter dead").await;
    narad(&broker, "pub t x").await;
    broker.reject_next("t", "").await;

    let info = narad(&broker, "topic info dead").await.text();
    narad(&broker, "topic rm t").await;
    let told = narad(&broker, "topic redrive dead").await;

    assert!(info.contains("dead letters from   t\n"), "{info}");
    assert!(told.stderr.contains("not moved to t: the topic does not exist"), "{}", told.stderr);
    broker.stop().await;
}
