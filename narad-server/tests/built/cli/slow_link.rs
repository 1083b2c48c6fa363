//! The commands reach a real broker over a slow link.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::json;
use test_support::http_support::Narad;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::stub::{broker_with_topic, narad};

/// Starts a proxy that passes on 10,000 bytes of answers a second. Returns its address, and all that clients send.
async fn slow_link(broker: &Narad) -> (String, Arc<Mutex<String>>) {
    let (listener, to) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), broker.server.addr());
    let (address, sent) = (listener.local_addr().unwrap().to_string(), Arc::<Mutex<String>>::default());
    let log = Arc::clone(&sent);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(pass_on(client, TcpStream::connect(to).await.unwrap(), Arc::clone(&log)));
        }
    });
    (address, sent)
}

async fn pass_on(
    mut client: TcpStream,
    mut broker: TcpStream,
    log: Arc<Mutex<String>>,
) -> std::io::Result<()> {
    let (mut up, mut down) = ([0; 1000], [0; 1000]);
    loop {
        tokio::select! {
            Ok(len @ 1..) = client.read(&mut up) => {
                log.lock().unwrap().push_str(&String::from_utf8_lossy(&up[..len]));
                broker.write_all(&up[..len]).await?;
            }
            Ok(len @ 1..) = broker.read(&mut down) => {
                client.write_all(&down[..len]).await?;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            else => return Ok(()),
        }
    }
}

/// Returns a broker whose topic `t` has one message, in the third of its partitions.
async fn broker_with(payload: String, lease_ms: u64) -> Narad {
    let broker =
        broker_with_topic(&json!({"name": "t", "partitions": 6, "visibility_timeout_ms": lease_ms})).await;
    broker.post("/v1/topics/t/produce?partition=2", payload).await.is(202);
    broker.get("/v1/topics/t/consume?partition=2&offset=0&max=1&wait=10s").await.is(200);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_may_outlast_the_timeout_and_makes_the_next_batch_smaller() {
    let broker = broker_with("x".repeat(65_000), 60_000).await;
    let (address, sent) = slow_link(&broker).await;

    let ran = narad(&address, &["sub", "t", "--wait", "1s"], b"").await;

    assert_eq!((ran.status, ran.stdout.len()), (0, 65_001), "{}", ran.stderr);
    assert!(sent.lock().unwrap().contains("&max=1 HTTP"), "{sent:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sub_ends_if_one_message_takes_longer_than_its_lease() {
    let broker = broker_with("x".repeat(25_000), 1000).await;
    let (address, _) = slow_link(&broker).await;

    let ran = narad(&address, &["sub", "t", "--max", "4"], b"").await;

    assert_eq!((ran.status, ran.stdout.len()), (1, 3 * 25_001), "{}", ran.stderr);
    assert!(ran.stderr.contains("visibility timeout"), "{}", ran.stderr);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_does_not_ask_empty_partitions() {
    let broker = broker_with("x".to_owned(), 60_000).await;
    let (address, sent) = slow_link(&broker).await;

    let ran = narad(&address, &["replay", "t"], b"").await;

    assert_eq!((ran.status, &*ran.text()), (0, "x\n"), "{}", ran.stderr);
    assert_eq!(sent.lock().unwrap().matches("/consume").count(), 2, "the message, and the end after it");
    broker.stop().await;
}
