//! The requests that the tests of several files send.

use reqwest::Method;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{Answer, Narad};

impl Narad {
    pub async fn create_with(&self, topic: Value) -> Answer {
        self.post("/v1/topics", topic.to_string()).await
    }

    /// Creates a topic with one partition.
    pub async fn create_single(&self, name: &str, mut settings: Value) {
        (settings["name"], settings["partitions"]) = (name.into(), 1.into());
        self.create_with(settings).await.is(201);
    }

    pub async fn edit(&self, topic: &str, change: Value) -> Answer {
        self.send(Method::PATCH, &format!("/v1/topics/{topic}"), change.to_string()).await
    }

    pub async fn put_batch(&self, topic: &str, messages: Value) -> Answer {
        self.post(&format!("/v1/topics/{topic}/produce/batch"), json!({"messages": messages}).to_string())
            .await
    }

    pub async fn put(&self, topic: &str, query: &str, payload: &str) -> Answer {
        self.post(&format!("/v1/topics/{topic}/produce?{query}"), payload.to_owned()).await
    }

    /// Leases the next message of a topic.
    pub async fn take(&self, topic: &str, query: &str) -> Option<Value> {
        let answer = self.get(&format!("/v1/topics/{topic}/consume?{query}")).await;
        match answer.status.as_u16() {
            204 => None,
            _ => Some(answer.is(200).json()),
        }
    }

    /// Leases the next message, which must come within 10 seconds.
    pub async fn take_next(&self, topic: &str, query: &str) -> Value {
        self.take(topic, &format!("wait=10s&{query}")).await.expect("a message")
    }

    pub async fn settle(&self, topic: &str, message: &Value, query: &str) -> Answer {
        let handle = message["receipt_handle"].as_str().unwrap();
        self.post(&format!("/v1/topics/{topic}/ack?receipt_handle={handle}&{query}"), "").await
    }

    pub async fn reject_next(&self, topic: &str, query: &str) -> Value {
        let path = format!("/v1/topics/{topic}/consume?wait=5s&{query}");
        let message = self.until(&path, |got| got.status == 200).await.json();
        self.settle(topic, &message, &format!("reject=true&{query}")).await.is(204);
        message
    }

    /// Sends `request` unchanged, on a connection of its own.
    pub async fn send_raw(&self, request: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.server.addr()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }
}
