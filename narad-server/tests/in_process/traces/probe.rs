//! The traced requests of the test of slow causes.

use std::net::SocketAddr;

use axum::http::HeaderMap;
use narad_core::internal::trace::Scope;
use narad_server::{
    broker::{Broker, Consume, Message, NewUser, PartitionId, Receipt},
    security::Caller,
    serve::Server,
};
use serde_json::{Value, json};
use test_support::clean_env;

use crate::{sim_cluster::PATIENCE, traces::brakes::PROBE};

/// The parent of each request's span.
pub(crate) const CLIENT_SPAN: u64 = 1;
const PASSWORD: &str = "a stored password";

/// A request. Most call the broker directly, in the span that HTTP would give them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Request {
    /// A login that the authenticator decides.
    Token,
    /// The first login of a stored user.
    Password,
    Produce,
    /// So many traced produces at once, which share a commit.
    Produces(usize),
    HttpProduce,
    SqsSend,
    Append,
    Consume,
    Reject,
}

/// A request, and what it needs.
#[derive(Clone)]
pub(crate) struct Probe {
    broker: Broker,
    client: reqwest::Client,
    http: SocketAddr,
    sqs: SocketAddr,
    request: Request,
    /// Also the name of the queue, or of the user.
    topic: String,
    message: Message,
    lease: Option<Receipt>,
}

impl Probe {
    /// Requests over HTTP and SQS go to `server`, and the others to `broker`.
    pub(crate) fn new(
        broker: &Broker,
        server: &Server,
        request: Request,
        topic: String,
        partition: PartitionId,
    ) -> Self {
        Self {
            broker: broker.clone(),
            client: clean_env::client_builder().timeout(PATIENCE).build().unwrap(),
            http: server.addr(),
            sqs: server.front_ends().find(|(name, _)| name.eq_ignore_ascii_case("sqs")).unwrap().1,
            request,
            topic,
            message: Message { payload: PROBE.into(), partition: Some(partition), ..Message::default() },
            lease: None,
        }
    }

    /// Makes the message a list of `items`. The schema refuses the last one, so nothing else happens to it.
    pub(crate) fn make_large(&mut self, items: usize) {
        self.message.payload = format!("[{}-1]", "1,".repeat(items)).into();
    }

    /// Makes the message so large that it goes straight to its partition, and so through its codec.
    pub(crate) fn make_direct(&mut self) {
        self.message.payload = PROBE.repeat(1 + (64 << 10) / PROBE.len()).into();
    }

    /// Creates the user, the queue, the message or the lease that the request needs.
    pub(crate) async fn prepare(&mut self) {
        let session = self.broker.session(Caller::anybody());
        match self.request {
            Request::Password => {
                let name = self.topic.clone();
                let user =
                    NewUser { name, password: PASSWORD.into(), grants: Vec::new(), limits: <_>::default() };
                session.create_user(user).await.unwrap();
            }
            Request::SqsSend => {
                succeed(self.action("CreateQueue", &json!({"QueueName": self.topic}))).await;
                succeed(self.send_message()).await;
            }
            Request::Consume | Request::Reject => {
                let producer = session.producer(&self.topic).unwrap();
                producer.append(self.message.partition.unwrap(), vec![self.message.clone()]).await.unwrap();
            }
            _ => {}
        }
        if self.request == Request::Reject {
            let got = session.consumer(&self.topic).unwrap().consume(waiting()).await.unwrap();
            self.lease = Some(got[0].receipt);
        }
    }

    /// Makes the request as part of `trace`.
    pub(crate) async fn send(self, trace: u128) {
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", format!("00-{trace:032x}-{CLIENT_SPAN:016x}-01").parse().unwrap());
        match self.request {
            Request::HttpProduce => {
                let url = format!("http://{}/v1/topics/{}/produce?partition=0", self.http, self.topic);
                succeed(self.client.post(url).body(PROBE).headers(headers)).await;
            }
            Request::SqsSend => succeed(self.send_message().headers(headers)).await,
            _ => {
                let span = narad_http::spans::request("POST", Some("/probe"), "http", "/probe", &headers);
                Scope::of_request(span).run(Box::pin(self.call_broker())).await;
            }
        }
    }

    async fn call_broker(&self) {
        let Self { broker, topic, .. } = self;
        let session = broker.session(Caller::anybody());
        let producer = session.producer(topic).unwrap();
        let consumer = session.consumer(topic).unwrap();
        let message = self.message.clone();
        match self.request {
            Request::Token => assert!(broker.authenticate_token(&"token".into()).await.unwrap().is_some()),
            Request::Password => {
                assert!(broker.authenticate(topic, &PASSWORD.into()).await.unwrap().is_some());
            }
            Request::Append => _ = producer.append(message.partition.unwrap(), vec![message]).await.unwrap(),
            Request::Consume => assert_eq!(consumer.consume(waiting()).await.unwrap().len(), 1),
            Request::Reject => consumer.reject(self.lease.unwrap(), None).await.unwrap(),
            _ => assert_eq!(producer.produce(message).await.is_ok(), self.message.payload == PROBE),
        }
    }

    fn send_message(&self) -> reqwest::RequestBuilder {
        let queue = format!("http://{}/000000000000/{}", self.sqs, self.topic);
        self.action("SendMessage", &json!({"QueueUrl": queue, "MessageBody": PROBE}))
    }

    fn action(&self, name: &str, parameters: &Value) -> reqwest::RequestBuilder {
        let request = self.client.post(format!("http://{}/", self.sqs));
        request.header("x-amz-target", format!("AmazonSQS.{name}")).body(parameters.to_string())
    }
}

async fn succeed(request: reqwest::RequestBuilder) {
    let response = request.send().await.unwrap();
    assert!(response.status().is_success(), "{:?}", response.text().await);
}

fn waiting() -> Consume {
    Consume { wait: PATIENCE, ..Consume::default() }
}
