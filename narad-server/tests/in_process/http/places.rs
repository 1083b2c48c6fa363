//! JN-41: the answer to a produce says where its messages are.

use serde_json::{Value, json};
use test_support::http_support::{Narad, answer};

const SINGLE: &str = "/v1/topics/t/produce?partition=1";
const BATCH: &str = "/v1/topics/t/produce/batch";

/// Returns a batch with a message for each of `partitions`. Its payload is its index.
fn batch(partitions: &[u32]) -> String {
    let message = |(index, partition)| json!({"payload": index, "partition": partition});
    json!({"messages": Vec::from_iter(partitions.iter().enumerate().map(message))}).to_string()
}

async fn send_once(narad: &Narad, route: &str, key: &str, body: &str) -> Value {
    let request = narad.client.post(narad.url(route)).header("Idempotency-Key", key);
    answer(request.body(body.to_owned())).await.is(202).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_41_a_message_can_be_read_at_once_where_its_answer_says() {
    let narad = Narad::start().await;
    narad.create("t").await;

    for (number, query) in ["", "", "?key=a", "?key=a", "?partition=2", ""].into_iter().enumerate() {
        let place =
            narad.post(&format!("/v1/topics/t/produce{query}"), number.to_string()).await.is(202).json();

        let read =
            format!("/v1/topics/t/consume?partition={}&offset={}", place["partition"], place["offset"]);
        assert_eq!(narad.get(&read).await.is(200).json()["payload"], number, "{place}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_41_a_batch_gets_runs_in_the_order_of_its_messages() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.post(SINGLE, "first").await.is(202);

    let accepted = narad.post(BATCH, batch(&[2, 2, 1, 2])).await.is(202).json();

    let stored = json!([
        {"partition": 2, "offset": 0, "count": 2},
        {"partition": 1, "offset": 1, "count": 1},
        {"partition": 2, "offset": 2, "count": 1},
    ]);
    assert_eq!(accepted, json!({"accepted": 4, "stored": stored}));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_41_a_repeat_gets_the_same_places_also_after_a_restart() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let requests = [
        (SINGLE, "single", "1".to_owned()),
        (BATCH, "one partition", batch(&[1, 1, 1])),
        (BATCH, "several", batch(&[2, 1, 1, 0, 2])),
        (BATCH, "several again", batch(&[0, 2, 0])),
    ];
    let send_all = async |narad: &Narad| {
        let mut answers = Vec::new();
        for (route, key, body) in &requests {
            answers.push(send_once(narad, route, key, body).await);
        }
        answers
    };

    let first = send_all(&narad).await;
    let repeated = send_all(&narad).await;
    let narad = Narad::start_in(narad.stop().await, |_| {}).await;
    let after_restart = send_all(&narad).await;

    assert_eq!(first[0], json!({"partition": 1, "offset": 0}));
    assert_eq!(first[1]["stored"], json!([{"partition": 1, "offset": 1, "count": 3}]));
    assert_eq!(first[2]["stored"][1], json!({"partition": 1, "offset": 4, "count": 2}));
    assert_eq!(repeated, first);
    assert_eq!(after_restart, first);
    narad.stop().await;
}
