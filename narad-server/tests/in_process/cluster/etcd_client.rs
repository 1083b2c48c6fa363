//! The client for etcd, against a real server. So these tests run on real time.

use std::{fs, time::Duration};

use narad_cluster::{Coordinator, Etcd, TlsFiles, Write, with_login};
use serde_json::json;
use test_support::real_etcd::{PASSWORD, RealEtcd, USER};
use tokio::time::{Instant, sleep};

use crate::{cluster::listener::certify, sim_cluster::PATIENCE};

fn client(etcd: &RealEtcd, password: &str) -> Etcd {
    with_login(Etcd::new(&etcd.url, "narad", None).unwrap(), USER, &password.into())
}

/// Repeats a call until its outcome is `wanted`.
async fn repeat<T: std::fmt::Debug>(call: impl AsyncFn() -> T, wanted: impl Fn(&T) -> bool) -> T {
    let begun = Instant::now();
    loop {
        let outcome = call().await;
        if wanted(&outcome) {
            return outcome;
        }
        assert!(begun.elapsed() < PATIENCE, "{outcome:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Makes each kind of call. Repeats them while etcd is slow or not connected, but not after a refusal.
async fn use_all(client: &Etcd) -> Result<(), String> {
    let calls = async || {
        let revision = client.list().await?.revision;
        let lease = client.grant(Duration::from_secs(600)).await?;
        assert!(client.write(Vec::new(), vec![Write::Put("key".to_owned(), String::new(), lease)]).await?);
        assert!(client.keep_alive(lease).await?);
        client.changed(revision).await?;
        client.revoke(lease).await
    };
    let is_refusal =
        |why: &String| ["auth", "user name", "permission", "space"].iter().any(|word| why.contains(word));
    repeat(calls, |outcome| outcome.as_ref().err().is_none_or(is_refusal)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_follows_authentication_that_is_turned_on_and_off_and_outlasts_a_restart() {
    let Some(mut etcd) = RealEtcd::start(&[]).await else { return };
    let client = client(&etcd, PASSWORD);
    use_all(&client).await.unwrap();
    etcd.add_users().await;

    for change in ["auth/enable", "auth/disable", "auth/enable"] {
        etcd.order(change, json!({})).await;
        use_all(&client).await.unwrap();
    }

    etcd.restart().await;
    use_all(&client).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_outlasts_an_etcd_that_has_lost_its_data() {
    let Some(mut etcd) = RealEtcd::start(&[]).await else { return };
    etcd.add_users().await;
    etcd.order("auth/enable", json!({})).await;
    let client = client(&etcd, PASSWORD);
    use_all(&client).await.unwrap();

    etcd.wipe().await;

    use_all(&client).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_replaced_when_it_expires_or_the_users_change() {
    let mut key = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut key, b"the key of the tokens").unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,ttl=3s,priv-key={}", key.path().display());
    let Some(etcd) = RealEtcd::start(&[&jwt]).await else { return };
    etcd.add_users().await;
    etcd.order("auth/enable", json!({})).await;
    let client = client(&etcd, PASSWORD);
    let list = async || {
        let is_answered =
            |outcome: &Result<_, String>| !outcome.as_ref().is_err_and(|why| why.ends_with("no answer"));
        repeat(async || client.list().await, is_answered).await
    };
    list().await.unwrap();

    etcd.order("auth/role/add", json!({"name": "another"})).await;
    list().await.unwrap();

    // etcd counts whole seconds.
    sleep(Duration::from_secs(4)).await;
    list().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_says_what_to_check_and_an_absent_etcd_is_no_denial() {
    let Some(etcd) = RealEtcd::start(&[]).await else { return };
    etcd.add_users().await;
    etcd.order("auth/enable", json!({})).await;
    let denial =
        async |client: Etcd| repeat(async || client.why_denied().await, Option::is_some).await.unwrap();
    let right = client(&etcd, PASSWORD);

    let wrong = denial(client(&etcd, "a typo")).await;
    assert!(wrong.contains("invalid user ID or password. Check NARAD_CLUSTER_ETCD_PASSWORD"), "{wrong}");
    assert!(!wrong.contains("a typo"), "{wrong}");
    let missing = denial(Etcd::new(&etcd.url, "narad", None).unwrap()).await;
    assert!(missing.contains("user name is empty. Name a user"), "{missing}");
    let other =
        denial(with_login(Etcd::new(&etcd.url, "other", None).unwrap(), USER, &PASSWORD.into())).await;
    assert!(other.contains("permission denied") && other.ends_with("the keys below /other/"), "{other}");

    assert_eq!(right.why_denied().await, None);
    drop(etcd);
    assert_eq!(right.why_denied().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_condition_fails_shows_a_missing_right_and_a_full_etcd() {
    let Some(etcd) = RealEtcd::start(&["--quota-backend-bytes=1000000"]).await else { return };
    etcd.add_users().await;
    etcd.order("auth/enable", json!({})).await;
    let client = client(&etcd, PASSWORD);
    let put = |value: String| vec![Write::Put("probe".to_owned(), value, 0)];
    let probe = async || client.write(vec![("probe".to_owned(), -1)], put(String::new())).await;
    let says =
        |text| move |outcome: &Result<bool, String>| outcome.as_ref().is_err_and(|why| why.contains(text));
    assert!(!repeat(probe, Result::is_ok).await.unwrap());

    etcd.grant("READ").await;
    repeat(probe, says("permission denied")).await.unwrap_err();

    etcd.grant("READWRITE").await;
    let fill = async || client.write(Vec::new(), put("x".repeat(1_100_000))).await;
    repeat(fill, says("space exceeded")).await.unwrap_err();
    repeat(probe, says("space exceeded")).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_connection_to_etcd_reads_the_certificates_again() {
    let dir = tempfile::tempdir().unwrap();
    let [own, trusted] = ["own", "trusted"].map(|name| certify(dir.path(), name));
    let TlsFiles { cert, key, ca } = &trusted;
    let [cert, key, ca] = [cert, key, ca].map(|path| path.to_str().unwrap());
    let flags = ["--client-cert-auth", "--cert-file", cert, "--key-file", key, "--trusted-ca-file", ca];
    let Some(etcd) = RealEtcd::start(&flags).await else { return };
    let client = Etcd::new(&etcd.url, "narad", Some(&own)).unwrap();
    let is_unknown =
        |outcome: &Result<_, String>| outcome.as_ref().is_err_and(|why| why.contains("UnknownIssuer"));
    repeat(async || client.list().await, is_unknown).await.unwrap_err();

    for (from, to) in [(cert, &own.cert), (key, &own.key), (ca, &own.ca)] {
        fs::copy(from, to).unwrap();
    }

    use_all(&client).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_in_the_url_is_ignored_and_no_error_shows_it() {
    let Some(etcd) = RealEtcd::start(&[]).await else { return };
    let url = etcd.url.clone();
    let client = Etcd::new(&url.replace("://", "://name:opensesame@"), "narad", None).unwrap();
    use_all(&client).await.unwrap();

    drop(etcd);

    let why = client.list().await.unwrap_err();
    assert!(why.starts_with(&format!("{url}: ")), "{why}");
    let malformed = Etcd::new("http://name:open sesame@127.0.0.1:1", "narad", None).unwrap_err();
    assert!(!format!("{why} {malformed} {client:?}").contains("sesame"));
}
