//! No listener takes a password in clear from another machine, or demands less of its clients than the API.

use std::net::{IpAddr, Ipv4Addr};

use narad_broker::{
    Broker,
    front_end::{Address, FrontEnd, Listener, Socket, Stop, Stopper},
};
use narad_http::Api;
use narad_server::{
    config::{Config, Overrides, load},
    serve::Builder,
};
use test_support::{
    http_support::{answer, config},
    secured::{ROOT_PASSWORD, Secured},
};

/// A front end without TLS.
struct Plain(Address);

impl FrontEnd for Plain {
    fn name(&self) -> &str {
        "plain"
    }

    fn addr(&self) -> &Address {
        &self.0
    }

    async fn serve(self, listener: Listener, _: Broker, stop: Stop) {
        listener.serve(&stop, |_, _| async {}).await;
    }
}

fn with_tls(dir: &std::path::Path) -> Config {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = dir.join("own.pem");
    std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let mut config = config(&dir.join("data"));
    config.http.tls_cert_file = Some(file.clone());
    config.http.tls_key_file = Some(file);
    config
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_another_machine_gets_health_checks_but_no_login_and_no_challenge() {
    let narad = Secured::start().await;
    narad.0.ready().await;
    let broker = narad.server().broker();
    let socket = Socket::bind(&Address::loopback(0), true).await.unwrap();
    let url = format!("http://{}", socket.addr());
    // To this listener, the test is another machine.
    let listener =
        socket.listen(broker, 10).unwrap().with_logins_from(|from| from != IpAddr::V4(Ipv4Addr::LOCALHOST));
    let stopper = Stopper::default();
    let api = Api::new(config(narad.0.dir.path()).http).unwrap();
    let serving = tokio::spawn(api.serve(listener, broker.clone(), stopper.stop()));
    let get = |path: &str| narad.0.client.get(format!("{url}{path}"));

    let topics = || get("/v1/topics");
    for request in [topics(), topics().basic_auth("admin", Some(ROOT_PASSWORD)), topics().bearer_auth("any")]
    {
        let refused = answer(request).await;

        assert!(refused.error(403).contains("security.allow_cleartext"), "{refused:?}");
        assert!(!refused.headers.contains_key("www-authenticate"));
    }
    answer(get("/healthz")).await.is(200);
    answer(get("/readyz").basic_auth("admin", Some(ROOT_PASSWORD))).await.is(200);
    serving.abort();
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_front_end_without_the_tls_of_the_api_stops_the_start_unless_that_is_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = with_tls(dir.path());
    let start = |config| Builder::new().unwrap().front_end(Plain(Address::loopback(0))).start(config);

    let refusal = start(config.clone()).await.unwrap_err().to_string();
    config.security.allow_cleartext = true;

    assert!(refusal.contains("http.tls_cert_file is set, and the front end plain"), "{refusal}");
    start(config).await.unwrap().shutdown().await.unwrap();
}

#[cfg(all(feature = "sqs", feature = "kafka"))]
#[tokio::test(flavor = "multi_thread")]
async fn sqs_and_kafka_get_the_certificate_and_the_client_authorities_of_the_api() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = with_tls(dir.path());
    config.http.tls_client_ca_file.clone_from(&config.http.tls_cert_file);
    for name in ["sqs", "kafka"] {
        config.front_ends.insert(name.to_owned(), serde_json::json!({"addr": "127.0.0.1:0"}));
    }

    // The start checks that each front end demands client certificates.
    let server = Builder::new().unwrap().start(config).await.unwrap();

    assert_eq!(server.front_ends().count(), 3);
    for (name, addr) in server.front_ends() {
        let refusal =
            answer(test_support::clean_env::client().get(format!("http://{addr}/"))).await.error(400);
        assert!(refusal.contains("HTTPS"), "{name}: {refusal}");
    }
    server.shutdown().await.unwrap();
}

#[cfg(feature = "cluster")]
#[test]
fn nodes_on_several_machines_need_tls_unless_cleartext_is_allowed() {
    let refusal = |more: &[(&str, &str)]| {
        let node = [
            ("NARAD_BUCKET_URL", "s3://bucket/narad"),
            ("NARAD_CLUSTER_ETCD", "http://127.0.0.1:2379"),
            ("NARAD_CLUSTER_SECRET", "sixteen bytes or more"),
        ];
        let variables =
            node.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        load(&Overrides::default(), variables).err().map(|errors| errors.to_string()).unwrap_or_default()
    };
    let elsewhere = ("NARAD_CLUSTER_ADVERTISE", "http://node.example:7942");
    let here = ("NARAD_CLUSTER_ADVERTISE", "http://127.0.0.1:7942");
    let api_has_tls =
        [here, ("NARAD_HTTP_TLS_CERT_FILE", "cert.pem"), ("NARAD_HTTP_TLS_KEY_FILE", "key.pem")];

    assert!(refusal(&[elsewhere]).contains("in clear"));
    assert!(refusal(&api_has_tls).contains("in clear"));
    assert_eq!(refusal(&[here]), "");
    assert_eq!(refusal(&[elsewhere, ("NARAD_SECURITY_ALLOW_CLEARTEXT", "true")]), "");
}
