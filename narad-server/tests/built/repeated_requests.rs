//! MS-70: clients that repeat each request until it is accepted, while the broker is killed again and again. Each message is
//! there once.
//!
//! `NARAD_ROUNDS` sets the number of kills.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use narad_core::internal::testkit::{all_seeds, scaled};
use test_support::real_broker::{Broker, Ledger, free_port};

const PRODUCERS: usize = 8;
const PARTITIONS: u32 = 3;

/// Sends numbered messages, each until it is accepted. Returns them.
async fn produce(url: String, name: usize, stop: Arc<AtomicUsize>) -> Vec<String> {
    let client = test_support::clean_env::client();
    let mut accepted = Vec::new();
    while stop.load(Ordering::SeqCst) == 0 {
        let payload = format!("{name}-{}", accepted.len());
        loop {
            let request = client.post(format!("{url}/v1/topics/orders/produce?key={name}"));
            let request = request.header("Idempotency-Key", &payload).body(payload.clone());
            match request.send().await.map(|answer| answer.status().as_u16()) {
                Ok(202) => break,
                Ok(status) => assert!(status >= 500, "produce answered {status}"),
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        accepted.push(payload);
    }
    accepted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ms_70_what_is_sent_again_after_kill_9_is_there_once() {
    let rounds =
        std::env::var("NARAD_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(scaled(12));
    let dir = tempfile::tempdir().unwrap();
    let (port, stop) = (free_port(), Arc::<AtomicUsize>::default());
    let command = || {
        let mut command = test_support::clean_env::narad();
        command.args(["serve", "--dev", "--port", &port.to_string(), "--data-dir"]).arg(dir.path());
        command
    };
    let start = async || Broker::start_with(command()).await;
    let mut broker = start().await;
    broker.create_topic("orders").await;
    let producers: Vec<_> =
        (0..PRODUCERS).map(|name| tokio::spawn(produce(broker.url(), name, Arc::clone(&stop)))).collect();
    // Few rounds cover the same range of times as many.
    let step: u64 = if all_seeds() { 1 } else { 3 };
    for round in 0..rounds {
        tokio::time::sleep(Duration::from_millis(150 + 97 * (round * step % 7))).await;
        broker.kill();
        broker = start().await;
    }
    stop.store(1, Ordering::SeqCst);
    let mut ledger = Ledger::default();
    for producer in producers {
        producer.await.unwrap().iter().for_each(|payload| ledger.answered(payload, true));
    }
    let client = broker.client("orders");
    client.settled().await;
    let copies = ledger.count(&client, PARTITIONS).await;
    println!("{rounds} kills: {} messages", copies.len());
    ledger.check(&copies, 1, 0);
    assert!(copies.len() > rounds as usize * PRODUCERS, "the load was too small to show anything");
}
