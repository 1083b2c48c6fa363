//! Tests the built binary with clients that never finish a handshake or a request. The test mostly waits. Tests start in
//! the order of their names, so in `tls` it would run alone at the end.

use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use test_support::real_broker::Broker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::tls::{Authority, ask_once, connect, list_topics, secured, until};

#[tokio::test(flavor = "multi_thread")]
async fn scanners_and_slow_clients_leave_no_descriptors_and_no_memory_behind() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let mut command = secured(dir.path());
    command.env("NARAD_HTTP_READ_HEADER_TIMEOUT", "1s").env("NARAD_HTTP_READ_TIMEOUT", "1s");
    let broker = Broker::spawn(command).unwrap();
    let (url, ca) = (broker.url(), dir.path().join("a-ca.pem"));
    let addr = url.strip_prefix("https://").unwrap();
    let padded = |start: &[u8], length: usize| [start, &vec![b'x'; length]].concat();
    let instead_of_a_handshake = [
        b"SSH-2.0-scanner\r\n".to_vec(),
        padded(b"\x16\x03\x01\xff\xff", 1000),
        // A ClientHello that announces 60,000 bytes and ends within its first record.
        padded(b"\x16\x03\x01\x40\x00\x01\x00\xea\x60", 16_000),
    ];
    let after_the_handshake = [
        padded(b"\0\xff", 100),
        padded(b"GET /healthz HTTP/1.1\r\nunfinished: ", 8000),
        padded(b"POST /v1/topics HTTP/1.1\r\nhost: localhost\r\ncontent-length: 200000\r\n\r\n", 100_000),
    ];
    let descriptors = || fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap().count();
    until("the start", || list_topics(&url, &[&ca]).is_ok());
    let idle = descriptors();

    let mut peaks = Vec::new();
    // On a busy machine, fewer clients of a round are connected at once. Small rounds keep that out of the peaks.
    for round in 0..25 {
        let mut clients = Vec::new();
        for (raw, encrypted) in instead_of_a_handshake.iter().zip(&after_the_handshake).cycle().take(48) {
            let (mut scanner, mut slow) = (TcpStream::connect(addr).unwrap(), connect(addr, &ca).await);
            // The broker may have closed the connection already.
            _ = scanner.write_all(raw);
            _ = slow.write_all(encrypted).await;
            clients.push((scanner, slow));
        }
        assert!(ask_once(addr, &ca, "GET /healthz", "", true).await.contains(" 200 "));
        // The first round shows that the broker needs no help. Later clients leave when it has given up on them, which spares
        // the seconds in which it throws their bodies away.
        if round > 0 {
            for (mut scanner, mut slow) in clients.drain(..) {
                scanner.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
                assert!(!scanner.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
                _ = tokio::time::timeout(Duration::from_secs(60), slow.read(&mut [0])).await.unwrap();
            }
        }
        until("the broker closes all connections", || descriptors() <= idle);
        peaks.push(broker.peak_memory());
    }

    // The last twenty rounds have sent 40 MB that the broker had to buffer.
    assert!(peaks[24] < peaks[4] + (20 << 20), "{peaks:?}");
    assert!(broker.terminate().await.success());
}
