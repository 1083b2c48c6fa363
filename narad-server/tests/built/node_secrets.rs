//! The secrets and the certificate of a node: they reach etcd and the other nodes, and no output shows them.

use std::{fs, process::Command, time::Duration};

use bytes::Bytes;
use narad_cluster::{Http2, Network, NetworkError, TlsFiles};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::json;
use test_support::{
    clean_env,
    real_broker::{Broker, serve},
    real_etcd::{PASSWORD, RealEtcd, USER, lasting_port},
    simulated_s3::{SimulatedS3, URL},
};
use tokio::{
    net::TcpListener,
    time::{Instant, sleep},
};

const SECRET: &str = "the first secret, with a comma";
const OTHER_SECRET: &str = "the second secret of the cluster";

fn make_node<'a>(command: &'a mut Command, etcd: &str) -> &'a mut Command {
    command.args(["--bucket", URL, "--advertise", "http://127.0.0.1:7942", "--etcd", etcd]);
    command.env("NARAD_CLUSTER_ADDR", "127.0.0.1:0").env("NARAD_CLUSTER_SECRET", SECRET)
}

/// Runs `narad config show`, and returns all that it has written.
fn show(etcd: &str, variables: &[(&str, &str)]) -> String {
    let mut command = clean_env::narad();
    let ran =
        make_node(command.args(["config", "show"]), etcd).envs(variables.iter().copied()).output().unwrap();
    String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap()
}

#[test]
fn the_settings_of_a_node_are_shown_without_their_secrets() {
    let all = [
        ("NARAD_CLUSTER_ETCD_USER", USER),
        ("NARAD_CLUSTER_ETCD_PASSWORD", "opensesame"),
        ("NARAD_CLUSTER_OTHER_SECRET", "opensesame, opensesame"),
    ];

    let shown = show("http://127.0.0.1:1,http://name:opensesame@127.0.0.1:2", &all);
    let refused = show("http://name:opensesame,opensesame@127.0.0.1:2", &all);

    assert!(shown.contains("\"http://127.0.0.1:1,http://********@127.0.0.1:2\""), "{shown}");
    assert!(all.iter().all(|(name, _)| shown.contains(name)), "{shown}");
    assert!(refused.contains("cluster.etcd: \"http://********@127.0.0.1:2\" is no URL"), "{refused}");
    assert!(!shown.contains("sesame") && !refused.contains("sesame"));
}

#[test]
fn half_a_login_and_a_short_second_secret_are_refused() {
    for (variable, error) in [
        ("NARAD_CLUSTER_ETCD_USER", "cluster.etcd_user: needs NARAD_CLUSTER_ETCD_PASSWORD"),
        ("NARAD_CLUSTER_ETCD_PASSWORD", "NARAD_CLUSTER_ETCD_PASSWORD: needs cluster.etcd_user"),
        ("NARAD_CLUSTER_OTHER_SECRET", "NARAD_CLUSTER_OTHER_SECRET: has 5 bytes; at least 16"),
    ] {
        let said = show("http://127.0.0.1:1", &[(variable, "short")]);
        assert!(said.contains(error), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_logs_in_at_etcd_and_shows_no_password_and_a_wrong_one_ends_its_start() {
    let Some(etcd) = RealEtcd::start(&[]).await else { return };
    etcd.add_users().await;
    etcd.order("auth/enable", json!({})).await;
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let url = etcd.url.replace("://", "://name:opensesame@");
    let start = |password| {
        let mut command = serve(dir.path());
        make_node(store.give_to(&mut command), &url).env("NARAD_LOG_LEVEL", "debug");
        command.env("NARAD_CLUSTER_ETCD_USER", USER).env("NARAD_CLUSTER_ETCD_PASSWORD", password);
        Broker::spawn(command)
    };

    let ended = start("opensesame").err().unwrap();
    let node = start(PASSWORD).unwrap();
    drop(etcd);
    let readiness = node.client("").until_page_has("/readyz", "etcd: no answer").await;

    assert_eq!(ended.status.code(), Some(1));
    assert!(ended.said.contains("Check NARAD_CLUSTER_ETCD_PASSWORD"), "{}", ended.said);
    assert!(node.said().contains("a login in the URL of etcd is ignored"), "{}", node.said());
    for output in [ended.said, node.said(), readiness] {
        assert!(!output.contains("opensesame") && !output.contains(PASSWORD), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_needs_no_authority_of_the_system_and_takes_two_secrets_and_exports_its_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let [cert, key, nothing] = ["cert", "key", "nothing"].map(|name| dir.path().join(name));
    let certify = |path, year| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        let pair = KeyPair::from_pem(&fs::read_to_string(&key).unwrap()).unwrap();
        fs::write(path, params.self_signed(&pair).unwrap().pem()).unwrap();
    };
    fs::write(&key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    certify(&cert, 2100);
    let [cert_file, key_file] = [&cert, &key].map(|path| path.to_str().unwrap());
    let flags = [
        "--client-cert-auth",
        "--cert-file",
        cert_file,
        "--key-file",
        key_file,
        "--trusted-ca-file",
        cert_file,
    ];
    let Some(etcd) = RealEtcd::start(&flags).await else { return };
    let store = SimulatedS3::start(Duration::ZERO).await;
    let addr = format!("127.0.0.1:{}", lasting_port());
    let mut command = serve(&dir.path().join("data"));
    make_node(store.give_to(&mut command), &etcd.url).env("NARAD_CLUSTER_ADDR", &addr);
    command
        .env("SSL_CERT_FILE", &nothing)
        .env("SSL_CERT_DIR", &nothing)
        .env("NARAD_CLUSTER_OTHER_SECRET", OTHER_SECRET);
    command.env("NARAD_CLUSTER_TLS_CERT_FILE", &cert).env("NARAD_CLUSTER_TLS_KEY_FILE", &key);
    command.env("NARAD_CLUSTER_TLS_CA_FILE", &cert);

    let node = Broker::spawn(command).unwrap();

    for (secret, is_right) in [(SECRET, true), (OTHER_SECRET, true), ("the first secret", false)] {
        let files = TlsFiles { cert: cert.clone(), key: key.clone(), ca: cert.clone() };
        let caller =
            Http2::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), Some(&secret.into()), Some(files))
                .unwrap();
        let begun = Instant::now();
        let mut answer = caller.call(&addr, Bytes::new()).await;
        while matches!(answer, Err(NetworkError::NotSent(_) | NetworkError::Lost(_))) {
            assert!(begun.elapsed() < Duration::from_secs(60), "{answer:?}");
            sleep(Duration::from_millis(50)).await;
            answer = caller.call(&addr, Bytes::new()).await;
        }
        assert_eq!(answer.is_ok(), is_right, "{secret}");
    }
    node.client("")
        .until_page_has("/metrics", "narad_cluster_tls_certificate_expiry_timestamp_seconds 4102444800\n")
        .await;
    certify(&cert, 2101);
    node.client("")
        .until_page_has("/metrics", "narad_cluster_tls_certificate_expiry_timestamp_seconds 4133980800\n")
        .await;
}
