//! A client of SQS that sends to the topic, and receives from it.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::clean_env;

use super::{
    TOPIC,
    oracle::{Id, Sent},
};

pub(super) struct Sqs {
    url: String,
    http: reqwest::Client,
}

impl Sqs {
    pub(super) fn at(addr: SocketAddr) -> Self {
        // A step of the clock closes idle connections.
        let http = clean_env::client_builder().pool_max_idle_per_host(0).build().unwrap();
        Self { url: format!("http://{addr}"), http }
    }

    /// Returns the answer, or the refusal. Any other failure is a finding.
    async fn call(&self, action: &str, mut fields: Value) -> Result<Value, String> {
        fields["QueueUrl"] = format!("{}/000000000000/{TOPIC}", self.url).into();
        let request = self.http.post(&self.url).header("x-amz-target", format!("AmazonSQS.{action}"));
        let answer = request.body(fields.to_string()).send().await.unwrap();
        let status = answer.status();
        let body: Value = answer.json().await.unwrap();
        assert!(!status.is_server_error(), "{action}: {body}");
        if status.is_success() { Ok(body) } else { Err(body.to_string()) }
    }

    pub(super) async fn send(&self, message: &Sent, delay_s: u64, is_fifo: bool) -> Result<(), String> {
        let id = message.id.to_string();
        let attributes = json!({"id": {"DataType": "String", "StringValue": id}});
        let mut fields =
            json!({"MessageBody": id, "MessageGroupId": message.key, "MessageAttributes": attributes});
        if delay_s > 0 {
            fields["DelaySeconds"] = delay_s.into();
        }
        if is_fifo {
            fields["MessageDeduplicationId"] = id.into();
        }
        self.call("SendMessage", fields).await.map(drop)
    }

    /// Receives and deletes up to `max` messages.
    pub(super) async fn read(&self, max: usize) -> Vec<Id> {
        let fields = json!({"MaxNumberOfMessages": max, "MessageAttributeNames": ["id"]});
        let answer = self.call("ReceiveMessage", fields).await.unwrap();
        let mut ids = Vec::new();
        for message in answer["Messages"].as_array().into_iter().flatten() {
            self.call("DeleteMessage", json!({"ReceiptHandle": message["ReceiptHandle"]})).await.unwrap();
            ids.push(message["MessageAttributes"]["id"]["StringValue"].as_str().unwrap().parse().unwrap());
        }
        ids
    }
}
