//! MS-10 to MS-12, MS-40, MS-41, MS-50, MS-51: how often, when and in which order messages are delivered.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::http_support::Narad;

#[tokio::test(flavor = "multi_thread")]
async fn ms_10_ms_11_deliveries_are_counted_over_a_restart() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.put("t", "partition=0", "x").await.is(202);
    narad.put("t", "partition=1", "y").await.is(202);
    let acked = narad.take_next("t", "partition=1").await;
    assert_eq!(acked["deliveries"], 1);
    narad.settle("t", &acked, "").await.is(204);

    let first = narad.take_next("t", "").await;
    assert_eq!(first["deliveries"], 1);
    narad.settle("t", &first, "extend=true").await.is(204);
    narad.settle("t", &first, "extend=0").await.is(204);
    let second = narad.take_next("t", "").await;
    assert_eq!((&second["payload"], &second["deliveries"]), (&json!("x"), &json!(2)));

    let dir = narad.stop().await;
    let has_details =
        |partition: &str| dir.path().join("topics/t").join(partition).join("consumer.details-0").exists();
    assert!(has_details("p00000") && !has_details("p00001"), "a partition without repeats needs no file");
    let narad = Narad::start_in(dir, |_| {}).await;
    narad.settle("t", &second, "extend=0").await.is(204);
    assert_eq!(narad.take_next("t", "").await["deliveries"], 3);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_12_a_lease_ends_as_asked_and_a_message_given_back_waits() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.put("t", "partition=0", "x").await.is(202);
    let begun = Instant::now();
    narad.take_next("t", "visibility=1s").await;
    let again = narad.take_next("t", "").await;
    assert!(begun.elapsed() >= Duration::from_secs(1), "{:?}", begun.elapsed());

    let begun = Instant::now();
    narad.settle("t", &again, "extend=0&retry_after=1500ms").await.is(204);
    assert_eq!(narad.take("t", "").await, None);
    let third = narad.take_next("t", "").await;
    assert!(begun.elapsed() >= Duration::from_millis(1500), "{:?}", begun.elapsed());
    assert_eq!(third["deliveries"], 3);

    let refused = [
        ("consume?visibility=999ms", "visibility"),
        ("consume?visibility=13h", "visibility"),
        ("consume?visibility=x", "visibility"),
    ];
    for (route, name) in refused {
        let error = narad.get(&format!("/v1/topics/t/{route}")).await.error(400);
        assert!(error.contains(name), "{route}: {error}");
    }
    for query in
        ["retry_after=1s", "extend=1&retry_after=1s", "extend=0&retry_after=13h", "extend=0&retry_after=-1s"]
    {
        assert!(narad.settle("t", &third, query).await.error(400).contains("retry_after"), "{query}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_40_ms_41_a_message_comes_at_its_time_and_holds_up_no_other() {
    let narad = Narad::start().await;
    let topic = json!({"name": "t", "max_acked_ahead_per_partition": 3}).to_string();
    narad.post("/v1/topics", topic).await.is(201);
    let begun = Instant::now();
    narad.put("t", "partition=0&deliver_after=2s", "late").await.is(202);
    let batch = json!({"messages": [
        {"payload": "later", "partition": 0, "deliver_after_ms": 2500},
        {"payload": "past", "partition": 0, "deliver_at_ms": 5},
    ]});
    narad.post("/v1/topics/t/produce/batch", batch.to_string()).await.is(202);
    for n in 0..15 {
        narad.put("t", "partition=0", &n.to_string()).await.is(202);
    }

    let past = narad.take_next("t", "").await;
    assert_eq!(past["payload"], "past");
    narad.settle("t", &past, "").await.is(204);
    let mut others = 0;
    while let Some(message) = narad.take("t", "").await {
        narad.settle("t", &message, "").await.is(204);
        others += 1;
    }
    assert_eq!(others, 15);
    let metrics = narad.get("/metrics").await.text;
    assert!(metrics.contains("narad_waiting_messages{topic=\"t\",partition=\"0\"} 2"), "{metrics}");
    let dir = narad.stop().await;
    let narad = Narad::start_in(dir, |_| {}).await;
    let late = narad.take_next("t", "").await;
    assert!(begun.elapsed() >= Duration::from_secs(2), "{:?}", begun.elapsed());
    assert_eq!(late["payload"], "late");
    let at: i64 = late["headers"]["narad-deliver-at"].as_str().unwrap().parse().unwrap();
    assert!(at / 1000 - late["timestamp"].as_i64().unwrap() <= 3, "{late}");
    assert_eq!(narad.take_next("t", "").await["payload"], "later");
    assert_eq!(narad.take("t", "").await, None);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_42_a_copy_for_a_child_keeps_its_time() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.create("child").await;
    narad.post("/v1/topics/t/children", json!({"child": "child"}).to_string()).await.is(200);
    let begun = Instant::now();
    narad.put("t", "partition=0&deliver_after=2s", "late").await.is(202);
    narad.put("t", "partition=0", "now").await.is(202);
    assert_eq!(narad.take_next("child", "").await["payload"], "now");
    assert_eq!(narad.take_next("child", "").await["payload"], "late");
    assert!(begun.elapsed() >= Duration::from_secs(2), "{:?}", begun.elapsed());
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_40_times_that_are_refused() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for query in [
        "deliver_after=366d",
        "deliver_after=8d",
        "deliver_after=x",
        "deliver_at=99999999999999",
        "deliver_at=-1",
        // Seconds.
        "deliver_at=1797000000",
    ] {
        let error = narad.put("t", query, "x").await.error(400);
        assert!(error.contains(query.split_once('=').unwrap().0), "{query}: {error}");
    }
    assert!(narad.put("t", "deliver_after=1s&deliver_at=1", "x").await.error(400).contains("not together"));
    let both = json!({"messages": [{"payload": 1, "deliver_after_ms": 1, "deliver_at_ms": 1}]});
    let error = narad.post("/v1/topics/t/produce/batch", both.to_string()).await.error(400);
    assert!(error.contains("message 0"), "{error}");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_50_ms_51_an_ordered_topic_gives_out_one_message_of_a_key() {
    let narad = Narad::start().await;
    let topic = json!({"name": "t", "ordered": true}).to_string();
    assert_eq!(narad.post("/v1/topics", topic).await.is(201).json()["ordered"], true);
    for (key, payload) in
        [("a", "a1"), ("a", "a2"), ("b", "b1"), ("", "none1"), ("a", "a3"), ("b", "b2"), ("", "none2")]
    {
        narad.put("t", &format!("partition=0&key={key}"), payload).await.is(202);
    }
    let take_all = async || {
        let mut taken = Vec::new();
        while let Some(message) = narad.take("t", "partition=0").await {
            taken.push(message);
        }
        taken
    };
    let payloads = |taken: &[Value]| {
        taken.iter().map(|one| one["payload"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };

    let first = take_all().await;
    assert_eq!(payloads(&first), ["a1", "b1", "none1", "none2"]);
    narad.settle("t", &first[0], "extend=0").await.is(204);
    let again = take_all().await;
    assert_eq!(payloads(&again), ["a1"]);
    narad.settle("t", &again[0], "").await.is(204);
    narad.settle("t", &first[1], "").await.is(204);
    let next = take_all().await;
    assert_eq!(payloads(&next), ["a2", "b2"]);
    // It waits for its time, and its key with it. On a busy machine, the restart takes seconds.
    narad.settle("t", &next[0], "extend=0&retry_after=6s").await.is(204);
    assert!(take_all().await.is_empty());

    let dir = narad.stop().await;
    let narad = Narad::start_in(dir, |_| {}).await;
    for leased in [&first[2], &first[3], &next[1]] {
        narad.settle("t", leased, "extend=0").await.is(204);
    }
    let batch = narad.get("/v1/topics/t/consume?partition=0&max=100&wait=1s").await.is(200).json();
    let batch = batch["messages"].as_array().unwrap().clone();
    assert_eq!(payloads(&batch), ["none1", "b2", "none2"].map(str::to_owned).to_vec(), "{batch:?}");
    let a2 = narad.take_next("t", "partition=0").await;
    assert_eq!((&a2["payload"], &a2["deliveries"]), (&json!("a2"), &json!(2)));
    narad.settle("t", &a2, "").await.is(204);
    assert_eq!(narad.take_next("t", "partition=0").await["payload"], "a3");

    for change in [json!({"ordered": true}), json!({"partitions": 9})] {
        let error = narad.send(reqwest::Method::PATCH, "/v1/topics/t", change.to_string()).await.error(400);
        assert!(error.contains("ordered") || error.contains("order of each key"), "{error}");
    }
    narad.stop().await;
}
