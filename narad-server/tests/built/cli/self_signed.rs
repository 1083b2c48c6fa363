//! A self-signed certificate that is marked as an authority, as `openssl req -x509` makes it, works where it is trusted.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::{ServerName, UnixTime};
use test_support::real_broker;

use super::stub::narad;

/// Returns a certificate for 127.0.0.1 that expires at the start of `year`, followed by its key.
fn made(year: i32) -> String {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(year, 1, 1);
    params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

fn saved(dir: &Path, name: &str) -> PathBuf {
    std::fs::write(dir.join(name), made(4000)).unwrap();
    dir.join(name)
}

#[test]
fn it_must_be_the_trusted_one_and_have_the_name_and_the_dates() {
    let passes = |shown: &str, trusted: &str, host: &'static str| {
        let shown = &narad_tls::certificates(shown.as_bytes()).unwrap()[0];
        let name = ServerName::try_from(host).unwrap();
        let of_server = narad_tls::server_verifier(trusted.as_bytes()).unwrap();
        let of_client = narad_tls::client_verifier(trusted.as_bytes()).unwrap();
        [
            of_server.verify_server_cert(shown, &[], &name, &[], UnixTime::now()).is_ok(),
            of_client.verify_client_cert(shown, &[], UnixTime::now()).is_ok(),
        ]
    };
    let [valid, other, expired] = [4000, 4000, 2020].map(made);

    assert_eq!(passes(&valid, &valid, "127.0.0.1"), [true, true]);
    assert_eq!(passes(&valid, &valid, "127.0.0.2"), [false, true], "a client has no name");
    assert_eq!(passes(&other, &valid, "127.0.0.1"), [false, false]);
    assert_eq!(passes(&expired, &expired, "127.0.0.1"), [false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_takes_it_as_the_ca_file_and_otherwise_names_the_cure() {
    let dir = tempfile::tempdir().unwrap();
    let [own, other] = ["own.pem", "other.pem"].map(|name| saved(dir.path(), name));
    let mut serve = real_broker::serve(&dir.path().join("data"));
    serve.env("NARAD_HTTP_TLS_CERT_FILE", &own).env("NARAD_HTTP_TLS_KEY_FILE", &own);
    let broker = real_broker::Broker::spawn(serve).unwrap();
    let list = async |trusted: &Path| {
        narad(&broker.url(), &["--ca-file", trusted.to_str().unwrap(), "topic", "ls"], b"").await
    };

    let trusting = list(&own).await;
    let doubting = list(&other).await;

    assert_eq!(trusting.status, 0, "{}", trusting.stderr);
    assert_eq!(doubting.status, 1);
    assert!(
        doubting.stderr.contains("CA:FALSE") && !doubting.stderr.contains("Other"),
        "{}",
        doubting.stderr
    );
}
