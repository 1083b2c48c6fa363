//! The check of a custom broker sees each message of SQS once.

use std::sync::Arc;

use narad_server::broker::{
    Headers, TopicEdit,
    hooks::{Incoming, MessageCheck, Verdict},
    internal::set_message_check,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::sqs::support::{Bed, bodies};

/// Refuses the body 13, stamps the others, and notes all.
#[derive(Clone, Default)]
struct Stamp(Arc<Mutex<Vec<String>>>);

impl MessageCheck for Stamp {
    fn check(&self, message: &Incoming<'_>) -> Verdict {
        self.0.lock().push(String::from_utf8_lossy(message.payload).into_owned());
        if message.payload == b"13" {
            return Verdict::Refuse("unlucky".to_owned());
        }
        Verdict::AddHeaders(Headers::new([("stamp", Some(&b"seen"[..]))]).unwrap())
    }
}

fn batch(bodies: &[&str]) -> Value {
    let entry = |(id, body): (usize, _)| json!({ "Id": id.to_string(), "MessageBody": body });
    json!({ "Entries": bodies.iter().enumerate().map(entry).collect::<Vec<_>>() })
}

#[tokio::test]
async fn a_refusal_fails_the_whole_batch_and_a_schema_makes_no_message_come_twice() {
    let (bed, check) = (Bed::start().await, Stamp::default());
    set_message_check(&bed.broker, check.clone());
    bed.create("q", json!({})).await;
    let numbers = TopicEdit { schema: Some(r#"{"type":"number"}"#.to_owned()), ..TopicEdit::default() };
    bed.session.update_topic(&bed.session.topic("q").await.unwrap(), numbers).await.unwrap();

    let one = bed.at("q", "SendMessage", json!({ "MessageBody": "13" })).await.unwrap_err();
    let all = bed.at("q", "SendMessageBatch", batch(&["1", "text", "13"])).await.unwrap_err();
    let some = bed.at("q", "SendMessageBatch", batch(&["2", "text", "3"])).await.unwrap();

    assert_eq!([&*one.code, &*all.code], ["InvalidParameterValue"; 2]);
    assert_eq!(one.message, "the broker's check refuses the message: unlucky");
    assert_eq!(all.message, format!("SendMessageBatchRequestEntry.3: {}", one.message));
    assert_eq!(some["Failed"].as_array().unwrap().len(), 1);
    assert_eq!(*check.0.lock(), ["13", "1", "13", "2", "3"]);
    let got = bed.receive_with("q", json!({ "MessageAttributeNames": ["All"] })).await;
    assert_eq!(bodies(&got), ["2", "3"]);
    assert_eq!(got[0]["MessageAttributes"]["stamp"]["StringValue"], "seen");
}
