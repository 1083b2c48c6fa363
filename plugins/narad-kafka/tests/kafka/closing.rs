//! The log says why the broker has closed a connection.

use std::time::Duration;

use kafka_protocol::messages::{ApiVersionsRequest, SaslHandshakeRequest};
use narad_kafka::Settings;
use tracing::{Dispatch, subscriber::NoSubscriber};

use crate::rig::{Batch, Bed, Client, Listening, produce_request, skip, text};

#[tokio::test]
async fn ka_04_each_reason_to_close_a_connection_is_logged() {
    // While a process has only one subscriber, the threads of other tests decide which events are enabled.
    let _second = Dispatch::new(NoSubscriber::new());
    let log = tempfile::NamedTempFile::new().unwrap();
    let _logging = tracing::subscriber::set_default(
        tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish(),
    );
    let bed = Bed::start().await;
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let mut settings = Settings::default();
    std::fs::write(settings.tls_cert_file.insert(dir.path().join("cert.pem")), made.cert.pem()).unwrap();
    std::fs::write(
        settings.tls_key_file.insert(dir.path().join("key.pem")),
        made.signing_key.serialize_pem(),
    )
    .unwrap();
    let with_tls = Listening::on(&bed.broker, settings).await;

    let mut without_acks = bed.client().await;
    without_acks
        .send_unanswered(9, produce_request("t", &[(0, Batch::of_values(&["a"]))]).with_acks(0))
        .await;
    let mut with_kerberos = bed.client().await;
    with_kerberos.call(1, SaslHandshakeRequest::default().with_mechanism(text("GSSAPI"))).await;
    let mut in_clear = Client::connect(with_tls.addr).await;
    in_clear.send_unanswered(3, ApiVersionsRequest::default()).await;
    for mut client in [without_acks, with_kerberos, in_clear] {
        assert_eq!(client.receive_frame().await, None);
    }
    let mut idle = bed.client().await;
    idle.call(3, ApiVersionsRequest::default()).await;
    skip(Duration::from_secs(601)).await;
    assert_eq!(idle.receive_frame().await, None);

    let log = std::fs::read_to_string(log.path()).unwrap();
    for reason in [
        "Produce failed with UNKNOWN_TOPIC_OR_PARTITION",
        "SaslHandshake failed with UNSUPPORTED_SASL_MECHANISM",
        "its TLS handshake failed",
        "it was idle for 600s",
    ] {
        assert_eq!(log.matches(reason).count(), 1, "{reason}: {log}");
    }
}
