//! Versions, limits, order and the end of connections.

use std::time::Duration;

use bytes::Buf;
use kafka_protocol::{
    ResponseError,
    messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, FetchRequest, MetadataRequest},
    protocol::Decodable,
};
use narad_broker::{front_end::Section, security::Caller};
use narad_kafka::Settings;

use crate::rig::{Batch, Bed, Client, Rec, fetch_request, produce_request, skip, until};

async fn is_served(client: &mut Client) -> bool {
    client.try_call(3, ApiVersionsRequest::default()).await.is_some()
}

fn waiting_fetch() -> FetchRequest {
    fetch_request(&[("t", 0, 0)]).with_max_wait_ms(i32::MAX)
}

#[tokio::test]
async fn ka_01_metadata_names_the_advertised_address_or_that_of_the_connection() {
    let plain = Bed::start().await;
    let advertising = Bed::start_with(|_, kafka| kafka.advertise = "[2001:db8::1]:9093".parse().ok()).await;

    for (bed, host, port) in
        [(&plain, "127.0.0.1", plain.kafka.addr.port()), (&advertising, "2001:db8::1", 9093)]
    {
        let metadata = bed.client().await.call(12, MetadataRequest::default()).await;

        let [node] = &metadata.brokers[..] else { panic!("{metadata:?}") };
        assert_eq!((node.host.as_str(), node.port), (host, port.into()));
        assert_eq!(node.node_id, metadata.controller_id);
        assert_eq!(node.node_id.cast_unsigned(), bed.session.members()[0].number);
    }
}

#[test]
fn ka_01_a_setting_that_cannot_work_is_named() {
    let refusal = |json: serde_json::Value| {
        let mut settings: Settings = serde_json::from_value(json).unwrap();
        assert!(settings.clone().front_end().unwrap().is_none(), "there is no listener without an address");
        settings.addr = ":9092".parse().ok();
        settings.front_end().unwrap_err().to_string()
    };

    for advertise in [":9092", "0.0.0.0:9092", "[::]:9092", "broker:0"] {
        assert!(refusal(serde_json::json!({ "advertise": advertise })).starts_with("kafka.advertise"));
    }
    assert!(
        refusal(serde_json::json!({ "max_transaction_timeout": "0s" }))
            .starts_with("kafka.max_transaction_timeout")
    );
    assert!(refusal(serde_json::json!({ "max_connections": 0 })).starts_with("kafka.max_connections"));
    assert!(refusal(serde_json::json!({ "max_request_bytes": 1 })).starts_with("kafka.max_request_bytes"));
    assert!(refusal(serde_json::json!({ "tls_key_file": "key" })).starts_with("kafka.tls_cert_file"));
}

#[tokio::test]
async fn ka_02_an_unknown_version_of_api_versions_gets_the_list_in_version_0() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;

    client.send_frame(b"\0\x12\0\x63\0\0\0\x07 a header and a body of the future").await;
    let mut answer = client.receive_frame().await.unwrap();

    assert_eq!(answer.get_i32(), 7);
    let answer = ApiVersionsResponse::decode(&mut answer, 0).unwrap();
    assert_eq!(answer.error_code, ResponseError::UnsupportedVersion.code());
    for version in 0..=4 {
        assert_eq!(client.call(version, ApiVersionsRequest::default()).await.api_keys, answer.api_keys);
    }
}

#[tokio::test]
async fn ka_03_produce_and_the_handshake_are_listed_from_version_0() {
    let bed = Bed::start().await;

    let listed = bed.client().await.call(3, ApiVersionsRequest::default()).await.api_keys;

    let versions = |key| {
        listed.iter().find(|api| api.api_key == key as i16).map(|api| api.min_version..=api.max_version)
    };
    assert_eq!(versions(ApiKey::Produce), Some(0..=12));
    assert_eq!(versions(ApiKey::SaslHandshake), Some(0..=1));
    assert_eq!(versions(ApiKey::ElectLeaders), None);
}

#[tokio::test]
async fn ka_04_a_request_that_cannot_be_served_closes_its_connection_after_the_earlier_answers() {
    let bed = Bed::start_with(|_, kafka| kafka.max_request_bytes = 1 << 16).await;
    bed.create_topic("t", 1).await;
    let requests: [(&str, &[u8]); 8] = [
        ("no bytes", b"\0\0\0\0"),
        ("half a header", b"\0\0\0\x04\0\x03\0\0"),
        ("an unknown key", b"\0\0\0\x0a\x7f\0\0\0\0\0\0\x01\0\0"),
        ("Metadata 13", b"\0\0\0\x0f\0\x03\0\x0d\0\0\0\x01\0\0\0\0\0\0\0"),
        ("Produce 2", b"\0\0\0\x14\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\0\0\0\0\0\0\0"),
        ("a false count", b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x01\0\0\x7f\xff\xff\xff"),
        ("only a length above the limit", b"\0\x01\0\x01"),
        ("a negative length", b"\xff\xff\xff\xff"),
    ];

    for (offset, (what, bytes)) in (0..).zip(requests) {
        let mut client = bed.client().await;
        client.send_batch("t", Batch::of_values(&["before"])).await;
        client.send_bytes(bytes).await;
        client.send_batch("t", Batch::of_values(&["after"])).await;

        assert_eq!(client.put_answer().await, Ok(offset), "{what}");
        assert_eq!(client.receive_frame().await, None, "{what}");
    }
    assert_eq!(bed.client().await.get("t", 0).await.values(), ["before"; 8]);
}

#[tokio::test]
async fn ka_04_a_request_takes_memory_for_the_bytes_that_arrive_and_not_for_those_that_it_claims() {
    let bed = Bed::start().await;
    let memory = bed.broker.memory();
    let caller = bed.broker.session(Caller::anybody()).at(bed.kafka.addr.ip()).identity();
    let has_room = |mib: usize| memory.hold(mib << 20, &caller).is_ok();
    let mut client = bed.client().await;

    client.send_bytes(&(100_u32 << 20).to_be_bytes()).await;
    client.send_bytes(&vec![0; 2 << 20]).await;

    until(async || !has_room(126)).await;
    assert!(has_room(120));
    drop(client);
    until(async || has_room(128)).await;
}

#[tokio::test]
async fn ka_05_answers_keep_their_order_and_a_request_sees_the_produces_before_it() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;

    // More than a connection has in progress.
    for _ in 0..600 {
        client.send_batch("t", Batch::of_values(&["a"])).await;
    }
    client.send(12, fetch_request(&[("t", 0, 0)])).await;
    client.send_batch("t", Batch::of_values(&["b"])).await;

    for offset in 0..600 {
        assert_eq!(client.put_answer().await, Ok(offset));
    }
    assert_eq!(
        client.receive::<FetchRequest>().await.unwrap().responses[0].partitions[0].high_watermark,
        600
    );
    assert_eq!(client.put_answer().await, Ok(600));
}

#[tokio::test]
async fn ka_05_a_large_request_waits_for_memory_and_a_small_one_does_not() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let caller = bed.broker.session(Caller::anybody()).at(bed.kafka.addr.ip()).identity();
    let held = bed.broker.memory().hold(128 << 20, &caller).unwrap();
    let mut large = bed.client().await;
    let mut small = bed.client().await;

    large.send_batch("t", Batch::of(&[Rec::of(&"x".repeat(150_000))])).await;
    assert_eq!(small.get("t", 0).await.records, []);
    skip(Duration::from_secs(10)).await;
    assert_eq!(small.get("t", 0).await.records, []);
    drop(held);

    assert_eq!(large.put_answer().await, Ok(0));
}

#[tokio::test]
async fn ka_05_a_connection_closes_after_ten_idle_minutes_and_after_a_minute_within_a_request() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let mut stalled = bed.client().await;
    assert!(is_served(&mut stalled).await);
    stalled.send_bytes(b"\0\0\0\x20\0").await;

    for _ in 0..2 {
        assert!(is_served(&mut client).await);
        skip(Duration::from_secs(9 * 60)).await;
    }
    assert!(is_served(&mut client).await);
    skip(Duration::from_secs(10 * 60)).await;

    assert_eq!(client.receive_frame().await, None);
    assert_eq!(stalled.receive_frame().await, None);
}

#[tokio::test]
async fn ka_21_what_a_client_sends_without_acks_is_stored_although_it_leaves_at_once() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;

    for _ in 0..50 {
        client.send_unanswered(9, produce_request("t", &[(0, Batch::of_values(&["a"]))]).with_acks(0)).await;
    }
    drop(client);

    let mut reader = bed.client().await;
    until(async || reader.get("t", 0).await.records.len() == 50).await;
}

#[tokio::test]
async fn a_client_that_leaves_during_a_wait_frees_its_place() {
    let bed = Bed::start_with(|_, kafka| kafka.max_connections = 1).await;
    bed.create_topic("t", 1).await;

    for fetches in [1, 2, 3] {
        let mut client = bed.client().await;
        assert!(is_served(&mut client).await);
        for _ in 0..fetches {
            client.send(12, waiting_fetch()).await;
        }
    }

    assert!(is_served(&mut bed.client().await).await);
}

#[tokio::test]
async fn the_metrics_count_requests_by_their_first_error() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;

    for topic in ["t", "t", "missing"] {
        _ = client.put(topic, Batch::of_values(&["a"])).await;
    }

    let metrics = bed.metrics().await;
    let counted =
        Vec::from_iter(metrics.lines().filter_map(|line| line.strip_prefix("narad_kafka_requests_total")));
    let expected = [
        r#"{request="Produce",code="NONE"} 2"#,
        r#"{request="Produce",code="UNKNOWN_TOPIC_OR_PARTITION"} 1"#,
    ];
    assert_eq!(counted, expected);
}
