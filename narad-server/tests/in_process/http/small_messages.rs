//! A message of a few bytes counts with the memory that it takes.

use narad_broker::{Session, security::Caller};
use test_support::http_support::Narad;

const BUDGET: usize = 64 << 20;

async fn start() -> (Narad, Session) {
    let narad = Narad::start_with(|config| config.http.max_body_memory_bytes = BUDGET as u64).await;
    narad.create("t").await;
    let client = narad.server.broker().session(Caller::anybody()).at([127, 0, 0, 1].into());
    (narad, client)
}

fn batch(messages: usize) -> String {
    format!(r#"{{"messages":[{}]}}"#, vec![r#"{"payload":1,"partition":0}"#; messages].join(","))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_body_with_many_messages_needs_memory() {
    let (narad, client) = start().await;

    let held = narad.server.broker().memory().hold(BUDGET / 2, &client.identity()).unwrap();

    narad.post("/v1/topics/t/produce/batch", batch(100)).await.is(202);
    assert!(narad.post("/v1/topics/t/produce/batch", batch(1000)).await.error(503).contains("memory"));
    drop(held);
    narad.post("/v1/topics/t/produce/batch", batch(1000)).await.is(202);
    narad.stop().await;
}
