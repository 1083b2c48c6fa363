//! The client logs in with a token or a password, and checks the broker's certificate.

use std::{fs, future::pending};

use narad_client::{Client, ErrorKind, TopicSettings};
use reqwest::Method;
use serde_json::json;
use test_support::{
    http_support::Narad,
    secured::{ROOT_PASSWORD, Secured, secure},
};

use super::{produce, stored, texts};

#[tokio::test(flavor = "multi_thread")]
async fn a_token_works_over_tls_and_each_refusal_is_denied() {
    let plain = Secured::start().await;
    let made = plain.root(Method::POST, "/v1/users/admin/tokens", &json!({})).await.is(201).json();
    let token = made["token"].as_str().unwrap();
    let files = tempfile::tempdir().unwrap();
    let save = |name: &str, text: String| {
        fs::write(files.path().join(name), text).unwrap();
        files.path().join(name)
    };
    let certify = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let own = certify();
    let ca = save("cert.pem", own.cert.pem());
    let broker = Narad::start_in(plain.stop().await, |config| {
        secure(config);
        config.http.tls_cert_file = Some(ca.clone());
        config.http.tls_key_file = Some(save("key.pem", own.signing_key.serialize_pem()));
    })
    .await;
    let builder = || Client::builder(&format!("https://{}", broker.server.addr())).ca_file(&ca);

    let client = builder().token(&format!("{token}\n")).build().unwrap();
    client.ensure_topic("t", TopicSettings::new()).await.unwrap();
    produce(&client, &["a"]).await;

    let with_password = builder().password("admin", ROOT_PASSWORD).build().unwrap();
    assert_eq!(texts(&stored(&with_password, "t").await), ["a"]);
    assert!(!format!("{client:?}").contains(token) && !format!("{with_password:?}").contains(ROOT_PASSWORD));
    for (refused, cause) in [
        (builder().token("wrong"), "token"),
        (builder(), "401"),
        (builder().token(token).ca_file(save("other.pem", certify().cert.pem())), "not trusted"),
    ] {
        let client = refused.build().unwrap();
        let of_producer = client.producer("t").send("b").await.unwrap().await;
        let of_worker = client.worker("t", |_| async { Ok(()) }).run_until(pending()).await;
        for error in [of_producer.unwrap_err(), of_worker.unwrap_err()] {
            let text = error.to_string();
            assert!(
                error.kind() == ErrorKind::Denied && text.contains(cause) && !text.contains("--"),
                "{error:?}"
            );
        }
    }
}
