//! A replay waits for more in all partitions with one request.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad};

async fn follow(narad: &Narad, offsets: Value, wait: &str) -> Answer {
    narad.post(&format!("/v1/topics/t/follow?wait={wait}"), json!({"offsets": offsets}).to_string()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_names_the_partitions_that_end_elsewhere() {
    let narad = Narad::start().await;
    let topic = narad.create("t").await;
    for partition in [0, 0, 2] {
        narad.put("t", &format!("partition={partition}"), "x").await.is(202);
    }
    let end = |partition: u32, end: u64| json!({"partition": partition, "high_watermark": end});

    for (offsets, partitions) in [
        (json!([]), json!([end(0, 2), end(2, 1)])),
        (json!([null, 0, 0]), json!([end(2, 1)])),
        (json!([2, 5, 1]), json!([end(1, 0)])),
        (json!([2, 0, 1]), json!([])),
        (json!([null, null, null]), json!([])),
    ] {
        let answer = follow(&narad, offsets, "1ms").await.is(200).json();
        assert_eq!(answer, json!({"id": topic["id"], "partitions": partitions}));
    }
    follow(&narad, json!([-1]), "0").await.error(400);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_waits_for_a_message_in_a_new_partition_and_ends_with_its_topic() {
    let narad = Narad::start().await;
    narad.create_single("t", json!({})).await;
    let grow = async {
        // This wait lets the other one begin first.
        follow(&narad, json!([0]), "20ms").await.is(200);
        narad.send(Method::PATCH, "/v1/topics/t", r#"{"partitions":2}"#).await.is(200);
        narad.put("t", "partition=1", "x").await.is(202);
    };

    let (grown, ()) = tokio::join!(follow(&narad, json!([0]), "20s"), grow);
    let (deleted, _) =
        tokio::join!(follow(&narad, json!([0, 1]), "20s"), narad.send(Method::DELETE, "/v1/topics/t", ""));

    assert_eq!(grown.is(200).json()["partitions"], json!([{"partition": 1, "high_watermark": 1}]));
    deleted.error(404);
    narad.stop().await;
}
