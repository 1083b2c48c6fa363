//! Many clients that send large bodies slowly. The memory of the broker stays bounded, and others are served.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use test_support::real_broker::{Broker, serve};

const MIB: usize = 1 << 20;
/// How many clients send slowly, and how much of a body each has sent.
const SLOW: usize = 150;
const SENT: usize = 2 * MIB;

/// Connects from an address of this machine. While security is off, each address counts as a caller of its own.
fn connect(from: [u8; 4], to: SocketAddr) -> TcpStream {
    use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
    let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    bind(&socket, &SocketAddr::from((from, 0))).unwrap();
    connect(&socket, &to).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream
}

fn head(length: usize) -> String {
    format!("POST /v1/topics/t/produce/batch HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n")
}

/// Sends only the first part of a body.
fn send_slowly(address: SocketAddr) -> TcpStream {
    let mut stream = connect([127, 0, 0, 1], address);
    stream.write_all(head(16 * MIB).as_bytes()).unwrap();
    stream.write_all(&vec![b' '; SENT]).unwrap();
    stream
}

/// Sends a whole batch and returns the status.
fn send_batch(mut stream: TcpStream, payload: usize) -> String {
    let body = format!(
        "{{\"messages\":[{}]}}",
        vec![format!("{{\"payload\":\"{}\"}}", "x".repeat(MIB - 2)); payload / MIB].join(",")
    );
    stream.write_all(head(body.len()).as_bytes()).unwrap();
    stream.write_all(body.as_bytes()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    String::from_utf8_lossy(&status[9..]).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_stays_bounded_and_others_send_large_bodies_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(dir.path());
    command
        .env("NARAD_HTTP_MAX_BODY_MEMORY_BYTES", (64 * MIB).to_string())
        .env("NARAD_HTTP_READ_TIMEOUT", "5m");
    let broker = Broker::start_with(command).await;
    broker.create_topic("t").await;
    let address: SocketAddr = broker.url().replace("http://", "").parse().unwrap();
    assert_eq!(send_batch(connect([127, 0, 0, 1], address), 8 * MIB), "202");
    let before = broker.peak_memory();

    let mut slow: Vec<TcpStream> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..SLOW).map(|_| scope.spawn(|| send_slowly(address))).collect();
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    });

    assert_eq!(
        send_batch(connect([127, 0, 0, 2], address), 8 * MIB),
        "202",
        "another caller has the other half"
    );
    assert_eq!(broker.client("t").produce("", "small").await.status, 202);
    // Many of them have waited for memory in vain, and have given back what they had.
    let mut tries = (0..20).map(|_| {
        slow.push(send_slowly(address));
        send_batch(connect([127, 0, 0, 1], address), 8 * MIB)
    });
    assert!(tries.any(|status| status == "503"), "the slow ones hold the half of their caller");
    let grown = broker.peak_memory() - before;
    eprintln!("{SLOW} bodies of {SENT} bytes: {} MiB more", grown / MIB);
    // The budget of 64 MiB, 64 KiB and a buffer for each connection, and the batches of the others.
    assert!(grown < 160 * MIB, "{grown}");
    drop(slow);
    assert!(broker.terminate().await.success());
}

#[cfg(feature = "mimalloc")]
#[tokio::test(flavor = "multi_thread")]
async fn the_memory_goes_back_to_the_system_while_the_broker_is_idle() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(dir.path());
    // Each serving thread keeps some memory.
    command.env("TOKIO_WORKER_THREADS", "2");
    let broker = Broker::start_with(command).await;
    broker.create_topic("t").await;
    let (address, before) = (broker.url().replace("http://", "").parse().unwrap(), broker.data_memory());
    let slow: Vec<_> = (0..50).map(|_| send_slowly(address)).collect();
    broker.until_data_memory(before + 80 * MIB..).await;

    drop(slow);

    broker.until_data_memory(..before + 30 * MIB).await;
}
