//! What a receive returns, a send takes.

use narad_server::broker::{Consume, Headers, Message};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, outcome};

const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

async fn with_queues() -> Bed {
    let bed = Bed::start().await;
    bed.create("q", json!({ "MaximumMessageSize": "1024" })).await;
    bed.create("next", json!({ "MaximumMessageSize": "1024" })).await;
    bed
}

/// Receives a message from `q`, sends it to `next`, and returns the names of its attributes.
async fn send_on(bed: &Bed) -> Vec<String> {
    let message = bed.receive("q").await.remove(0);
    let again = json!({ "MessageBody": message["Body"], "MessageAttributes": message["MessageAttributes"] });
    let sent = bed.at("next", "SendMessage", again).await.unwrap();
    assert_eq!(sent["MD5OfMessageBody"], message["MD5OfBody"]);
    assert_eq!(sent["MD5OfMessageAttributes"], message["MD5OfMessageAttributes"]);
    message["MessageAttributes"].as_object().into_iter().flat_map(|all| all.keys().cloned()).collect()
}

#[tokio::test]
async fn the_trace_of_a_request_takes_only_the_room_that_its_message_leaves() {
    let bed = with_queues().await;
    let own = |count: usize| Vec::from_iter((0..count).map(|number| format!("z{number}")));
    let send = async |bytes: usize, names: &[String]| {
        let attribute = |name| (name, json!({ "DataType": "String", "StringValue": "x" }));
        let attributes = Value::from_iter(names.iter().map(attribute));
        let message =
            json!({ "QueueUrl": "q", "MessageBody": "x".repeat(bytes), "MessageAttributes": attributes });
        let request = bed.request("SendMessage", &message).header("traceparent", TRACEPARENT);
        outcome(request.header("tracestate", "shop=1").send().await.unwrap()).await.unwrap();
    };

    for (bytes, names, added) in [
        (1, own(8), &["traceparent", "tracestate"][..]),
        (1, own(9), &["traceparent"][..]),
        (1, own(10), &[][..]),
        (1024, own(0), &[][..]),
        (1, vec!["tracestate".to_owned()], &[][..]),
    ] {
        send(bytes, &names).await;

        let expected = Vec::from_iter(added.iter().copied().chain(names.iter().map(String::as_str)));
        assert_eq!(send_on(&bed).await, expected);
    }
}

#[tokio::test]
async fn sq_10_bytes_and_headers_of_v1_are_sent_on_as_far_as_sqs_has_room_for_them() {
    let bed = with_queues().await;
    let fitting = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    let names = ["aws.x", "a:b", ".dot"].into_iter().chain(fitting).chain(["late"]);
    let headers = Headers::new(names.map(|name| (name, Some(&b"x"[..])))).unwrap();
    // In base64, this is longer than the queues allow.
    let message = Message { payload: vec![0xFF; 900].into(), headers, ..Message::default() };
    bed.session.producer("q").unwrap().produce_batch(vec![message.clone(); 2]).await.unwrap();
    let by_name = json!({ "MaxNumberOfMessages": 1, "MessageAttributeNames": ["late"] });

    let asked = bed.receive_with("q", by_name).await.remove(0);
    let sent_on = send_on(&bed).await;

    assert_eq!(asked["MessageAttributes"]["late"]["StringValue"], "x");
    assert_eq!(sent_on, [&fitting[..], &["narad-encoding"][..]].concat());
    let stored = bed.session.consumer("next").unwrap().consume(Consume::default()).await.unwrap().remove(0);
    assert_eq!(stored.record.payload, message.payload);
}

#[tokio::test]
async fn a_body_that_is_not_in_its_encoding_is_refused() {
    let bed = with_queues().await;

    for (body, encoding) in [("not base64", "base64"), ("/w==", "gzip")] {
        let attributes = json!({ "narad-encoding": { "DataType": "String", "StringValue": encoding } });
        let sent =
            bed.at("q", "SendMessage", json!({ "MessageBody": body, "MessageAttributes": attributes })).await;

        assert_eq!(sent.unwrap_err().code, "InvalidParameterValue");
    }
}
