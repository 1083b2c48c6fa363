//! The SQS queues of a release, read with one of its access keys.

use std::collections::BTreeMap;

use object_store::aws::{AwsAuthorizer, AwsCredential};
use serde::Deserialize;
use serde_json::{Value, json};
use test_support::{clean_env, real_broker::Broker};

use super::{has_all_of, listening_on};

#[derive(Deserialize)]
pub(super) struct Queues {
    /// The id and the secret.
    access_key: [String; 2],
    /// The `Attributes`, `Tags` and `Messages` of each queue.
    queues: BTreeMap<String, Value>,
}

impl Queues {
    pub(super) async fn assert_whole(&self, broker: &Broker, is_before_0_5: bool) {
        let addr = listening_on(broker, "sqs").await.to_string();
        for (queue, then) in &self.queues {
            let call = async |action, mut fields: Value| {
                fields["QueueUrl"] = format!("http://{addr}/000000000000/{queue}").into();
                self.call(&addr, action, &fields).await
            };
            let mut now = call("GetQueueAttributes", json!({"AttributeNames": ["All"]})).await;
            now["Tags"] = call("ListQueueTags", json!({})).await["Tags"].take();
            let all = json!({"AttributeNames": ["All"], "MessageAttributeNames": ["All"], "MaxNumberOfMessages": 10});
            now["Messages"] = call("ReceiveMessage", all).await.get("Messages").cloned().unwrap_or(json!([]));
            // Releases up to 388f939d reported encryption for every queue.
            if is_before_0_5 {
                assert_eq!(now["Attributes"]["SqsManagedSseEnabled"], "false");
                now["Attributes"]["SqsManagedSseEnabled"] = "true".into();
            }
            assert!(has_all_of(&now, then), "{queue}\nthen: {then}\nnow: {now}");

            for message in now["Messages"].as_array().unwrap() {
                call("DeleteMessage", json!({"ReceiptHandle": message["ReceiptHandle"]})).await;
            }
            call("SendMessage", json!({"MessageBody": "new", "MessageGroupId": "a"})).await;
        }
    }

    /// Returns the answer to a signed request that must succeed.
    async fn call(&self, addr: &str, action: &str, fields: &Value) -> Value {
        let url = format!("http://{addr}/");
        let request = axum::http::Request::post(&url).header("x-amz-target", format!("AmazonSQS.{action}"));
        let mut request = request.body(fields.to_string().into()).unwrap();
        let [key_id, secret_key] = self.access_key.clone();
        let credential = AwsCredential { key_id, secret_key, token: None };
        AwsAuthorizer::new(&credential, "sqs", "us-east-1").try_authorize(&mut request, None).unwrap();
        let signed = clean_env::client().post(url).headers(request.headers().clone());
        let answer = signed.body(fields.to_string()).send().await.unwrap();
        assert_eq!(answer.status(), 200, "{action} {fields}: {:?}", answer.text().await);
        answer.json().await.unwrap()
    }
}
