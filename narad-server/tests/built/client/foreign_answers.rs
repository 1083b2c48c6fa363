//! Only the broker's own answer counts as a success.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use narad_client::{Client, ErrorKind};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{broker_with, until};
use crate::proxy::{Proxy, Step::Page};

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_proxy_stores_and_deletes_nothing() {
    let (broker, client) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;

    for page in [
        Page(200, "<html>Sign in</html>"),
        Page(200, ""),
        Page(200, r#"{"accepted":1}"#),
        Page(202, ""),
        Page(202, r#"{"accepted":0}"#),
    ] {
        proxy.script("/t", [page.clone(), page.clone()]);

        let sent = proxy.client().producer("t").send("a").await.unwrap().await;
        let deleted = proxy.client().delete_topic("t").await;

        assert_eq!(sent.unwrap_err().kind(), ErrorKind::OutcomeUnknown, "{page:?}");
        assert_eq!(deleted.unwrap_err().kind(), ErrorKind::OutcomeUnknown, "{page:?}");
    }
    client.topic("t").await.unwrap();
}

/// Starts a server that answers each TLS handshake with a fatal alert. Returns a client, and counts the handshakes.
async fn alerting(alert: u8) -> (Client, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = tempfile::NamedTempFile::new().unwrap();
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&authority, own.cert.pem()).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let client = Client::builder(&url).ca_file(authority.path()).build().unwrap();
    let handshakes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&handshakes);
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::SeqCst);
            _ = connection.write_all(&[21, 3, 3, 0, 2, 2, alert]).await;
            _ = connection.read_to_end(&mut Vec::new()).await;
        }
    });
    (client, handshakes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_of_the_tls_server_is_tried_again_and_its_refusal_is_not() {
    const HANDSHAKE_FAILURE: u8 = 40;
    const INTERNAL_ERROR: u8 = 80;
    let (refused, refusals) = alerting(HANDSHAKE_FAILURE).await;
    let (unlucky, faults) = alerting(INTERNAL_ERROR).await;

    assert_eq!(refused.topics().await.unwrap_err().kind(), ErrorKind::Denied);
    assert_eq!(refusals.load(Ordering::SeqCst), 1);
    tokio::select! {
        ended = unlucky.topics() => panic!("the client has given up: {ended:?}"),
        () = until(async || faults.load(Ordering::SeqCst) >= 3) => {}
    }
}
