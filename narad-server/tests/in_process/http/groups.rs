//! MS-20 to MS-26: consumer groups.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::Narad;

#[easy_ext::ext]
impl Narad {
    async fn put_group(&self, name: &str, body: &str) -> test_support::http_support::Answer {
        self.send(Method::PUT, &format!("/v1/topics/t/groups/{name}"), body.to_owned()).await
    }

    async fn groups(&self) -> Vec<Value> {
        self.get("/v1/topics/t/groups").await.is(200).json()["groups"].as_array().unwrap().clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_20_ms_23_ms_25_each_group_gets_every_message() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.put("t", "partition=0", "old").await.is(202);
    let created = narad.put_group("all", "{\"start\":\"earliest\"}").await.is(201).json();
    assert_eq!((&created["name"], &created["start"]), (&json!("all"), &json!("earliest")));
    narad.until("/v1/topics/t/groups", |answer| answer.json()["groups"][0]["lag_messages"] == 1).await;
    narad.put_group("all", "{\"start\":\"earliest\"}").await.is(200);
    assert!(narad.put_group("all", "").await.error(409).contains("another start"));
    narad.put_group("new", "").await.is(201);
    assert_eq!(narad.take("t", "group=lazy").await, None);
    narad.put("t", "partition=0", "young").await.is(202);

    let own = narad.take_next("t", "").await;
    assert_eq!(own["payload"], "old");
    let all = narad.take_next("t", "group=all").await;
    assert_eq!((&all["payload"], &all["deliveries"]), (&json!("old"), &json!(1)));
    let new = narad.take_next("t", "group=new").await;
    assert_eq!(new["payload"], "young");
    let lazy = narad.take_next("t", "group=lazy&start=earliest").await;
    assert_eq!(lazy["payload"], "young", "the first consume has decided where it begins");

    narad.settle("t", &all, "").await.error(410);
    narad.settle("t", &all, "group=new").await.error(410);
    narad.settle("t", &all, "group=unknown").await.error(410);
    narad.settle("t", &all, "group=all").await.is(204);
    narad.settle("t", &lazy, "group=lazy").await.is(204);
    assert!(!narad.groups().await.iter().any(|group| group["name"] == "unknown"), "an ack creates none");

    let dir = narad.stop().await;
    let narad = Narad::start_in(dir, |_| {}).await;
    assert_eq!(narad.take_next("t", "group=all").await["payload"], "young");
    assert_eq!(narad.take("t", "group=lazy").await, None);
    narad.settle("t", &new, "group=new&extend=0").await.is(204);
    let new = narad.take_next("t", "group=new").await;
    assert_eq!((&new["payload"], &new["deliveries"]), (&json!("young"), &json!(2)));
    let lags: Vec<_> = narad
        .groups()
        .await
        .iter()
        .map(|group| (group["name"].clone(), group["lag_messages"].clone()))
        .collect();
    assert_eq!(json!(lags), json!([["all", 1], ["lazy", 0], ["new", 1]]));
    let described = narad.get("/v1/topics/t?group=all&partition=0").await.is(200).json();
    assert_eq!(described["partition_stats"][0]["consumer_offset"], 1);
    narad.get("/v1/topics/t?group=none").await.error(404);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_21_a_group_begins_at_a_time_and_in_new_partitions_with_the_first_message() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.put("t", "partition=0", "a").await.is(202);
    // "a" may get its timestamp after its 202. Wait for it, so that "b" gets a later one.
    let route = "/v1/topics/t/offsets?partition=0&time=0";
    let first = narad.until(route, |answer| answer.json().get("timestamp_ms").is_some()).await.json();
    tokio::time::sleep(Duration::from_millis(5)).await;
    narad.put("t", "partition=0", "b").await.is(202);
    let after = first["timestamp_ms"].as_i64().unwrap() + 1;
    narad.put_group("since", &json!({"start": after}).to_string()).await.is(201);
    narad.put_group("now", "{}").await.is(201);
    let more = json!({"partitions": 5}).to_string();
    narad.send(Method::PATCH, "/v1/topics/t", more).await.is(200);
    narad.put("t", "partition=4", "c").await.is(202);

    assert_eq!(narad.take_next("t", "group=since&partition=0").await["payload"], "b");
    assert_eq!(narad.take_next("t", "group=now").await["payload"], "c");
    for name in ["a%20b", "a%2Fb", &"x".repeat(65)] {
        assert!(narad.put_group(name, "").await.error(400).contains("64"), "{name}");
    }
    for query in ["group=", "group=a%20b", "group=a&start=first"] {
        narad.get(&format!("/v1/topics/t/consume?{query}")).await.error(400);
    }
    for start in ["\"first\"", "-1"] {
        let error = narad.put_group("a", &format!("{{\"start\":{start}}}")).await.error(400);
        assert!(error.contains("start"), "{start}: {error}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_26_a_deleted_group_answers_those_who_wait_and_begins_anew() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.put_group("g", "").await.is(201);
    let begun = Instant::now();
    let (waiting, deleted) = tokio::join!(narad.get("/v1/topics/t/consume?group=g&wait=10s"), async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        narad.send(Method::DELETE, "/v1/topics/t/groups/g", "").await
    });
    assert_eq!((waiting.status.as_u16(), deleted.status.as_u16()), (204, 204));
    assert!(begun.elapsed() < Duration::from_secs(8), "it waited until the end: {:?}", begun.elapsed());
    narad.send(Method::DELETE, "/v1/topics/t/groups/g", "").await.error(404);
    narad.put("t", "partition=0", "x").await.is(202);
    assert_eq!(narad.take_next("t", "group=g&start=earliest").await["payload"], "x");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_22_an_unused_group_expires() {
    let narad = Narad::start_with(|config| config.topic.group_expiry_ms = 1000).await;
    narad.create("t").await;
    narad.put_group("idle", "").await.is(201);
    let busy = narad.get("/v1/topics/t/consume?group=busy&wait=4s");
    let (busy, left) = tokio::join!(busy, async {
        tokio::time::sleep(Duration::from_millis(3000)).await;
        narad.groups().await
    });
    busy.is(204);
    assert_eq!(left.len(), 1, "{left:?}");
    assert_eq!(left[0]["name"], "busy");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_description_tells_an_ack_ahead_of_the_frontier_also_after_a_restart() {
    let narad = Narad::start().await;
    narad.create_single("t", json!({})).await;
    for payload in ["leased", "acked", "new"] {
        narad.put("t", "", payload).await.is(202);
    }
    narad.take_next("t", "group=g&start=earliest").await;
    let second = narad.take_next("t", "group=g").await;
    narad.settle("t", &second, "group=g").await.is(204);
    let narad = Narad::start_in(narad.stop().await, |_| ()).await;

    for (query, acked) in [("0&group=g", false), ("1&group=g", true), ("2&group=g", false), ("1", false)] {
        let topic = narad.get(&format!("/v1/topics/t?partition=0&offset={query}")).await.is(200).json();
        assert_eq!(topic["partition_stats"][0]["acked"], acked, "{query}");
        assert_eq!(topic.get("default_group_used"), None);
    }
    assert!(narad.get("/v1/topics/t?offset=1").await.error(400).starts_with("partition"));
    narad.get("/v1/topics/t?partition=0&offset=1&group=none").await.error(404);
    narad.stop().await;
}
