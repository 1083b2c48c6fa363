//! The listener for other nodes, over real sockets on loopback.
//!
//! These tests simulate no network and wait for no lease, so they run on real time.

use std::{path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use narad_broker::internal::{
    Opening,
    cluster::{CallError, Cluster, Order, View},
};
use narad_cluster::{Http2, Network, NetworkError, TlsFiles, with_other_secret};
use narad_core::{
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::broker::default_plugins;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::{net::TcpListener, sync::watch};

use crate::cluster::support::empty;

/// The cluster of a node that has met no other.
struct Alone(watch::Sender<Arc<View>>);

#[async_trait]
impl Cluster for Alone {
    async fn refresh_view(&self) -> bool {
        true
    }

    fn view(&self) -> watch::Receiver<Arc<View>> {
        self.0.subscribe()
    }

    fn has_proof(&self, _: u32) -> bool {
        false
    }

    fn troubles(&self) -> Vec<String> {
        Vec::new()
    }

    async fn call(&self, _: &str, _: Bytes) -> Result<Bytes, CallError> {
        Err(CallError::NotSent("there is no other node".to_owned()))
    }

    async fn order(&self, _: Order) -> Result<(), String> {
        Err("there is no etcd".to_owned())
    }
}

async fn network(secret: Option<&str>, tls: Option<&TlsFiles>) -> (Http2, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    (Http2::new(listener, secret.map(Into::into).as_ref(), tls.cloned()).unwrap(), addr)
}

/// Starts a node that listens until the test ends. Returns its address.
async fn listen(secret: Option<&str>, tls: Option<&TlsFiles>) -> String {
    let (network, addr) = network(secret, tls).await;
    serve(network).await;
    addr
}

async fn serve(network: Http2) {
    let mut runtime = RuntimeOptions::default();
    runtime.disk = Arc::new(SimDisk::new(seed()));
    let (settings, alone) = ((&empty().config).into(), Arc::new(Alone(watch::Sender::default())));
    let node = Opening::default().join(Runtime::new(runtime), default_plugins().unwrap(), settings, alone);
    let (_, host) = node.await.unwrap();
    tokio::spawn(async move { network.serve(host).await });
}

/// Calls a node over a new connection.
async fn call(addr: &str, secret: Option<&str>, tls: Option<&TlsFiles>) -> Result<Bytes, NetworkError> {
    network(secret, tls).await.0.call(addr, Bytes::new()).await
}

/// Writes a new authority, and a certificate for loopback that it has signed.
pub(crate) fn certify(dir: &Path, name: &str) -> TlsFiles {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(rcgen::DnType::CommonName, name);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let cert = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let write = |kind: &str, pem: String| {
        let path = dir.join(format!("{name}-{kind}.pem"));
        std::fs::write(&path, pem).unwrap();
        path
    };
    TlsFiles {
        cert: write("cert", cert.pem()),
        key: write("key", key.serialize_pem()),
        ca: write("ca", authority.pem()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_30_only_a_node_with_the_secret_is_let_in() {
    let addr = listen(Some("the secret"), None).await;

    assert!(call(&addr, Some("the secret"), None).await.is_ok());
    assert!(matches!(call(&addr, Some("another"), None).await, Err(NetworkError::Refused(_))));
    assert!(Http2::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), None, None).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_30_nodes_that_are_one_step_apart_in_a_change_of_the_secret_let_each_other_in() {
    let steps = [("old", None), ("old", Some("new")), ("new", Some("old")), ("new", None)];
    let node = async |(secret, other): (&str, Option<&str>)| {
        let (network, addr) = network(Some(secret), None).await;
        (other.into_iter().fold(network, |network, other| with_other_secret(network, &other.into())), addr)
    };

    let mut let_in = Vec::new();
    for step in steps {
        let (called, addr) = node(step).await;
        serve(called).await;
        let mut callers = Vec::new();
        for (number, step) in steps.into_iter().enumerate() {
            match node(step).await.0.call(&addr, Bytes::new()).await {
                Ok(_) => callers.push(number),
                Err(error) => assert!(matches!(error, NetworkError::Refused(_)), "{error:?}"),
            }
        }
        let_in.push(callers);
    }

    assert_eq!(let_in, [vec![0, 1], vec![0, 1, 2, 3], vec![0, 1, 2, 3], vec![2, 3]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_30_only_a_node_with_a_certificate_is_let_in_and_changed_files_count() {
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (certify(dir.path(), "own"), certify(dir.path(), "other"));
    let addr = listen(None, Some(&own)).await;
    let stranger = TlsFiles { ca: own.ca.clone(), ..other.clone() };

    call(&addr, None, Some(&own)).await.unwrap();
    assert!(call(&addr, None, Some(&stranger)).await.is_err());
    assert!(call(&addr, Some("no certificate"), None).await.is_err());

    for (from, to) in [(&other.cert, &own.cert), (&other.key, &own.key), (&other.ca, &own.ca)] {
        std::fs::copy(from, to).unwrap();
    }
    call(&addr, None, Some(&other)).await.unwrap();
}

#[tokio::test]
async fn a_connection_that_stays_silent_is_given_up() {
    let (_never_serves, addr) = network(Some("secret"), None).await;

    let outcome = tokio::time::timeout(Duration::from_secs(30), call(&addr, Some("secret"), None)).await;

    assert!(matches!(outcome, Ok(Err(NetworkError::Lost(_)))), "{outcome:?}");
}
