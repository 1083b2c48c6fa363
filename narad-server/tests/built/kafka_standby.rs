//! The listener for Kafka in the built binary, at a takeover by a standby.

use std::{io::ErrorKind, time::Duration};

use test_support::{
    clean_env,
    real_broker::{Broker, free_port},
    simulated_s3::{SimulatedS3, URL},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

/// DescribeCluster in version 0, with its length.
const DESCRIBE_CLUSTER: &[u8] = b"\0\0\0\x0d\0\x3c\0\0\0\0\0\x01\xff\xff\0\0\0";

async fn cluster_id(port: u16) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(DESCRIBE_CLUSTER).await.unwrap();
    let mut answer = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer[9..13], [0, 0, 0, 23], "no error, no message, and an id of 22 bytes");
    String::from_utf8(answer[13..35].to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_80_a_standby_refuses_connections_and_takes_over_with_the_same_cluster_id() {
    let store = SimulatedS3::start(Duration::ZERO).await;
    let dir = tempfile::tempdir().unwrap();
    let command = |name: &str, http: u16, kafka: u16| {
        let mut command = clean_env::narad();
        command.args(["serve", "--dev", "--bucket", URL, "--data-dir"]).arg(dir.path().join(name));
        command.args(["--addr", &format!("127.0.0.1:{http}"), "--kafka-addr", &format!("127.0.0.1:{kafka}")]);
        store.give_to(&mut command).env("NARAD_NODE_ID", name);
        command
    };
    let first = free_port();
    let active = Broker::start_with(command("active", 0, first)).await;
    let id = cluster_id(first).await;
    let [http, second] = [free_port(), free_port()];
    let standby = command("standby", http, second);
    let standby = tokio::task::spawn_blocking(|| Broker::spawn(standby).unwrap());
    let waiting = async {
        let client = clean_env::client();
        while client.get(format!("http://127.0.0.1:{http}/healthz")).send().await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.unwrap();

    let refused = TcpStream::connect(("127.0.0.1", second)).await.map(drop).map_err(|error| error.kind());
    assert!(active.terminate().await.success());
    let standby = standby.await.unwrap();
    standby.ready().await;

    assert_eq!(refused, Err(ErrorKind::ConnectionRefused));
    assert_eq!(cluster_id(second).await, id);
}
