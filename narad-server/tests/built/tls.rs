//! Tests TLS with the built binary: the command over HTTPS, clients without TLS or without a certificate, and replaced
//! certificate files.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use test_support::real_broker::{Broker, Ended, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Signs certificates. Its own one is in the file `NAME-ca.pem`.
pub(crate) struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new(dir: &Path, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        fs::write(dir.join(format!("{name}-ca.pem")), params.self_signed(&key).unwrap().pem()).unwrap();
        Self(Issuer::new(params, key))
    }

    /// Writes a certificate for this machine to `NAME.pem`, and its key to `NAME.key`.
    pub(crate) fn issue(&self, dir: &Path, name: &str) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        fs::write(dir.join(format!("{name}.pem")), params.signed_by(&key, &self.0).unwrap().pem()).unwrap();
        fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

/// Creates the command for a broker with the certificate `server.pem` in `dir`.
pub(crate) fn secured(dir: &Path) -> Command {
    let mut command = serve(&dir.join("data"));
    command.env("NARAD_HTTP_TLS_CERT_FILE", dir.join("server.pem"));
    command.env("NARAD_HTTP_TLS_KEY_FILE", dir.join("server.key"));
    command
}

/// Lists the topics with the command. Returns the error, if there is one.
pub(crate) fn list_topics(url: &str, options: &[&Path]) -> Result<(), String> {
    let mut command = test_support::clean_env::narad();
    command.args(["--server", url, "topic", "ls"]);
    for (option, file) in ["--ca-file", "--client-cert"].into_iter().zip(options) {
        command.arg(option).arg(file);
    }
    let output = command.output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

/// Sends a request without TLS.
fn ask_in_clear(addr: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Sends a request to a broker whose certificate the authority in `ca` has signed.
fn ask_over_tls(addr: &str, ca: &Path, path: &str) -> String {
    let roots = narad_tls::authorities(&fs::read(ca).unwrap()).unwrap();
    let provider = narad_tls::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = Arc::new(config.unwrap().with_root_certificates(roots).with_no_client_auth());
    let client = rustls::ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
    let mut stream = rustls::StreamOwned::new(client, TcpStream::connect(addr).unwrap());
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
    let mut answer = Vec::new();
    // The broker may close the connection without a notice.
    _ = stream.read_to_end(&mut answer);
    String::from_utf8(answer).unwrap()
}

pub(crate) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(30);
    while !is_so() {
        assert!(Instant::now() < end, "{what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn the_command_speaks_https_with_a_broker_that_it_trusts() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, metrics) = (dir.path(), "metrics: listening on ");
    Authority::new(dir, "a").issue(dir, "server");
    let mut command = secured(dir);
    command.env("NARAD_HTTP_METRICS_ADDR", "127.0.0.1:0");
    let broker = Broker::spawn(command).unwrap();
    let url = broker.url();
    let addr = url.strip_prefix("https://").unwrap();

    list_topics(&url, &[&dir.join("a-ca.pem")]).unwrap();
    for arguments in ["topic add t", "bench t --messages 8 --connections 2 --size 1MiB --duration 10m"] {
        let mut command = test_support::clean_env::narad();
        command.args(["--server", &url, "--ca-file"]).arg(dir.join("a-ca.pem")).args(arguments.split(' '));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let error = list_topics(&url, &[]).unwrap_err();
    assert!(error.contains("not trusted") && error.contains("--ca-file"), "{error}");
    let error = list_topics(addr, &[]).unwrap_err();
    assert!(error.contains("this address speaks HTTPS"), "{error}");
    until("the address of the metrics", || broker.said().contains(metrics));
    let said = broker.said();
    let metrics = said.lines().find_map(|line| line.strip_prefix(metrics)).unwrap();
    let metrics_text = ask_over_tls(metrics, &dir.join("a-ca.pem"), "/metrics");
    // The certificate ends with the year 4095.
    assert!(
        metrics_text.contains("narad_tls_certificate_expiry_timestamp_seconds 67090118400\n"),
        "{metrics_text}"
    );
    for addr in [addr, metrics] {
        let answer = ask_in_clear(addr);
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("https://"), "{answer}");
    }
}

#[test]
fn clients_need_a_certificate_if_the_broker_asks_for_one() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    Authority::new(dir, "a").issue(dir, "server");
    let clients = Authority::new(dir, "clients");
    clients.issue(dir, "client");
    Authority::new(dir, "others").issue(dir, "other");
    for name in ["client", "other"] {
        let [certificate, key] =
            ["pem", "key"].map(|kind| fs::read_to_string(dir.join(format!("{name}.{kind}"))).unwrap());
        fs::write(dir.join(format!("{name}-both.pem")), certificate + &key).unwrap();
    }
    let mut command = secured(dir);
    command.env("NARAD_HTTP_TLS_CLIENT_CA_FILE", dir.join("clients-ca.pem"));
    let broker = Broker::spawn(command).unwrap();
    let ca = dir.join("a-ca.pem");

    list_topics(&broker.url(), &[&ca, &dir.join("client-both.pem")]).unwrap();
    for options in [&[&*ca][..], &[&ca, &dir.join("other-both.pem")]] {
        let error = list_topics(&broker.url(), options).unwrap_err();
        // The end of the connection can overtake the reason.
        assert!(error.contains("--client-cert") || error.contains("no answer"), "{error}");
    }
    let error = list_topics(&broker.url(), &[&ca, &dir.join("client.pem")]).unwrap_err();
    assert!(error.contains("client.pem"), "no key: {error}");
}

/// Connects and completes the handshake.
pub(crate) async fn connect(addr: &str, ca: &Path) -> TlsStream<tokio::net::TcpStream> {
    let config = narad_tls::client(narad_tls::Trust::File(ca), None).unwrap();
    let stream = tokio::net::TcpStream::connect(addr).await.unwrap();
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
}

/// Sends one request over a connection of its own, and returns the answer.
pub(crate) async fn ask_once(
    addr: &str,
    ca: &Path,
    request: &str,
    body: &str,
    closes_properly: bool,
) -> String {
    let mut stream = connect(addr, ca).await;
    let request =
        format!("{request} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = vec![0; 4096];
    let length = stream.read(&mut answer).await.unwrap();
    if closes_properly {
        stream.shutdown().await.unwrap();
    }
    String::from_utf8_lossy(&answer[..length]).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_keeps_the_lease_of_a_message_that_it_took_before_it_closed_the_connection() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let broker = Broker::spawn(secured(dir.path())).unwrap();
    let (url, ca) = (broker.url(), dir.path().join("a-ca.pem"));
    let addr = url.strip_prefix("https://").unwrap();
    let mut command = test_support::clean_env::narad();
    command.args(["--server", &url, "topic", "add", "t", "--ca-file"]).arg(&ca);
    assert!(command.output().unwrap().status.success());
    for closes_properly in [true, false].repeat(10) {
        let ask = async |request: &str, body: &str| ask_once(addr, &ca, request, body, closes_properly).await;
        assert!(ask("POST /v1/topics/t/produce", "x").await.contains(" 202 "));
        let taken = ask("GET /v1/topics/t/consume?wait=5s", "").await;
        let handle = taken.split("\"receipt_handle\":\"").nth(1).unwrap().split('"').next().unwrap();
        let acked = ask(&format!("POST /v1/topics/t/ack?receipt_handle={handle}"), "").await;
        assert!(acked.contains(" 204 "), "closes properly: {closes_properly}: {acked}");

        // A client that has left before gets no message.
        let mut waiting = connect(addr, &ca).await;
        waiting
            .write_all(b"GET /v1/topics/t/consume?wait=20s HTTP/1.1\r\nhost: localhost\r\n\r\n")
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
        if closes_properly { waiting.shutdown().await } else { waiting.get_mut().0.shutdown().await }
            .unwrap();
        // On a busy machine, the next produce could otherwise reach the broker before this end.
        let closed =
            tokio::time::timeout(Duration::from_secs(15), waiting.read_to_end(&mut Vec::new())).await.is_ok();
        assert!(closed, "the broker has not noticed the end");
        assert!(ask("POST /v1/topics/t/produce", "y").await.contains(" 202 "));
        let taken = ask("GET /v1/topics/t/consume?wait=5s", "").await;
        let handle =
            taken.split("\"receipt_handle\":\"").nth(1).expect("the message").split('"').next().unwrap();
        assert!(ask(&format!("POST /v1/topics/t/ack?receipt_handle={handle}"), "").await.contains(" 204 "));
    }
}

#[tokio::test]
async fn a_client_gets_the_newest_version_of_http_1_that_it_offers() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let broker = Broker::spawn(secured(dir.path())).unwrap();
    for (offered, chosen) in [("http/1.0", "http/1.0"), ("h2 http/1.0 http/1.1", "http/1.1")] {
        let mut config =
            narad_tls::client(narad_tls::Trust::File(&dir.path().join("a-ca.pem")), None).unwrap();
        config.alpn_protocols = offered.split(' ').map(Vec::from).collect();
        let stream = tokio::net::TcpStream::connect(broker.url().replace("https://", "")).await.unwrap();

        let connect = TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into().unwrap(), stream);

        assert_eq!(connect.await.unwrap().get_ref().1.alpn_protocol(), Some(chosen.as_bytes()));
    }
}

#[test]
fn a_context_keeps_where_the_certificates_are() {
    let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let broker = Broker::spawn(secured(dir.path())).unwrap();
    let run = |in_dir: &Path, arguments: &[&str]| {
        let mut command = test_support::clean_env::narad();
        command.args(arguments).current_dir(in_dir).env("XDG_CONFIG_HOME", dir.path());
        // An empty variable counts as none.
        let output = command.env("NARAD_CLIENT_CERT", "").output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    };
    run(dir.path(), &["--server", &broker.url(), "--ca-file", "a-ca.pem", "ctx", "add", "prod"]);
    run(elsewhere.path(), &["--context", "prod", "topic", "ls"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_makes_no_handshake_does_not_delay_the_end() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let broker = Broker::spawn(secured(dir.path())).unwrap();
    let _silent = TcpStream::connect(broker.url().strip_prefix("https://").unwrap()).unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let begun = Instant::now();
    assert!(broker.terminate().await.success());
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
}

#[test]
fn a_new_certificate_is_used_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    Authority::new(dir, "a").issue(dir, "server");
    let broker = Broker::spawn(secured(dir)).unwrap();
    let is_trusted = |ca: &str| list_topics(&broker.url(), &[&dir.join(ca)]).is_ok();
    assert!(is_trusted("a-ca.pem"));

    Authority::new(dir, "b").issue(dir, "server");
    until("the new certificate", || is_trusted("b-ca.pem"));
    assert!(!is_trusted("a-ca.pem"));

    fs::write(dir.join("server.pem"), "no certificate").unwrap();
    until("the warning", || is_trusted("b-ca.pem") && broker.said().contains("cannot be used"));
    assert!(is_trusted("b-ca.pem"));
}

#[cfg(feature = "bucket")]
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_speaks_https_as_well() {
    use test_support::real_broker::{Store, free_port};

    use crate::bucket::{serve_on, start};

    let Some(store) = Store::start().await else { return };
    let (dir, active_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dir = dir.path();
    Authority::new(dir, "a").issue(dir, "server");
    let _active = start(&store, active_dir.path(), &store.url("tls")).await;
    let port = free_port();
    let mut command = serve_on(port, &store, &dir.join("data"), &store.url("tls"));
    command.env("NARAD_HTTP_TLS_CERT_FILE", dir.join("server.pem"));
    command.env("NARAD_HTTP_TLS_KEY_FILE", dir.join("server.key"));
    // With the same one, it would take over at once.
    command.env("NARAD_NODE_ID", "another");
    let mut standby = command.stderr(Stdio::null()).spawn().unwrap();
    let answers = || {
        let answer = list_topics(&format!("https://127.0.0.1:{port}"), &[&dir.join("a-ca.pem")]);
        answer.is_err_and(|error| error.contains("this broker is a standby"))
    };
    let end = Instant::now() + Duration::from_secs(30);
    let mut answered = false;
    while !answered && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(100)).await;
        answered = answers();
    }
    standby.kill().unwrap();
    standby.wait().unwrap();
    assert!(answered);
}

#[test]
fn files_that_cannot_be_used_are_named_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let refused = || {
        let Ended { status, said } = Broker::spawn(secured(dir)).err().expect("the start is refused");
        assert_eq!(status.code(), Some(1), "{said}");
        said
    };
    assert!(refused().contains("http.tls_cert_file"));
    let authority = Authority::new(dir, "a");
    authority.issue(dir, "server");
    authority.issue(dir, "other");
    fs::copy(dir.join("other.key"), dir.join("server.key")).unwrap();
    let said = refused();
    assert!(said.contains("server.key"), "{said}");
    let mut command = secured(dir);
    command.env_remove("NARAD_HTTP_TLS_KEY_FILE");
    let Ended { said, .. } = Broker::spawn(command).err().expect("the start is refused");
    assert!(said.contains("http.tls_key_file"), "{said}");
}

#[cfg(feature = "sqs")]
#[tokio::test(flavor = "multi_thread")]
async fn sighup_reads_the_certificates_of_all_listeners_and_a_bad_one_keeps_the_old() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (old, new) = (Authority::new(dir, "old"), Authority::new(dir, "new"));
    old.issue(dir, "server");
    old.issue(dir, "sqs");
    let mut command = secured(dir);
    command.args(["--sqs-addr", "127.0.0.1:0"]);
    command
        .env("NARAD_SQS_TLS_CERT_FILE", dir.join("sqs.pem"))
        .env("NARAD_SQS_TLS_KEY_FILE", dir.join("sqs.key"));
    let broker = Broker::spawn(command).unwrap();
    broker.until_said("sqs: listening on ").await;

    new.issue(dir, "server");
    fs::write(dir.join("sqs.key"), "nonsense").unwrap();
    broker.signal("-HUP");

    broker.until_said("a new TLS certificate is in use").await;
    broker.until_said("sqs.tls_key_file").await;
    list_topics(&broker.url(), &[&dir.join("new-ca.pem")]).unwrap();
    let said = broker.said();
    let sqs = said.lines().find_map(|line| line.strip_prefix("sqs: listening on ")).unwrap();
    assert!(ask_over_tls(sqs, &dir.join("old-ca.pem"), "/").starts_with("HTTP/1.1 "));
}

#[test]
fn a_client_that_makes_no_handshake_is_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let mut command = secured(dir.path());
    command.env("NARAD_HTTP_IDLE_TIMEOUT", "300ms");
    let mut for_a_slow_one = secured(dir.path());
    for_a_slow_one.env("NARAD_HTTP_READ_HEADER_TIMEOUT", "300ms");
    for (command, begin) in [(command, &b""[..]), (for_a_slow_one, &b"\x16\x03\x01"[..])] {
        let broker = Broker::spawn(command).unwrap();
        let mut stream = TcpStream::connect(broker.url().strip_prefix("https://").unwrap()).unwrap();
        stream.write_all(begin).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        assert_eq!(stream.read_to_end(&mut Vec::new()).unwrap(), 0);
    }
}

#[test]
fn a_connection_that_is_opened_in_advance_outlasts_the_time_for_a_handshake() {
    let dir = tempfile::tempdir().unwrap();
    Authority::new(dir.path(), "a").issue(dir.path(), "server");
    let mut command = secured(dir.path());
    command.env("NARAD_HTTP_READ_HEADER_TIMEOUT", "100ms");
    let broker = Broker::spawn(command).unwrap();

    let mut stream = TcpStream::connect(broker.url().strip_prefix("https://").unwrap()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();

    assert_eq!(stream.read_exact(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
