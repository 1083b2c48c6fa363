//! Sends requests over one connection, at little cost: the bytes of a produce are made only once.
//!
//! A load generator needs this. A request through the pool costs about as much as the broker's work for it, and the pool
//! opens more connections than it was asked to.

use std::{future::poll_fn, time::Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::{HeaderMap, Method, Uri};
use hyper_rustls::MaybeHttpsStream;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tower_service::Service;

use super::{
    Client, Group, Leased, Poll, Result, Settle, Target,
    answer::{self, Answer},
    api::refusal,
    batch::Batch,
    http::{CONNECT_TIMEOUT, Failure, Request, Response, Success, failure},
    messages::Settled,
};

type Stream = TokioIo<MaybeHttpsStream<TokioIo<TcpStream>>>;

/// A produce that is ready to be sent. Cheap to clone.
#[derive(Clone)]
pub struct Prepared {
    bytes: Bytes,
    /// The number of messages, if it is a batch.
    messages: Option<u64>,
}

impl Client {
    /// Prepares the request of [`produce`](Self::produce).
    pub fn prepare_produce(&self, target: &Target, payload: Bytes) -> Result<Prepared> {
        Ok(Prepared { bytes: self.encode(self.produce_request(target, payload)?)?, messages: None })
    }

    /// Prepares the request of [`produce_batch`](Self::produce_batch).
    pub fn prepare_batch(&self, topic: &str, messages: u64, binary: Bytes) -> Result<Prepared> {
        let request = self.batch_request(topic, &Batch::new(messages, binary))?;
        Ok(Prepared { bytes: self.encode(request)?, messages: Some(messages) })
    }

    fn encode(&self, request: Request) -> Result<Bytes> {
        request.encode().map_err(|failure| self.failed(failure))
    }
}

/// One connection to the server of a client. It is opened again when a request needs it.
pub struct Repeater<'a> {
    client: &'a Client,
    /// The connection, if it can take another request.
    idle: Option<Box<Stream>>,
    received: Vec<u8>,
}

impl<'a> Repeater<'a> {
    /// Opens the connection. If that fails, the first request tries again and reports the error.
    pub async fn open(client: &'a Client) -> Self {
        let idle = timeout(CONNECT_TIMEOUT, connect(client)).await.ok().and_then(|connected| connected.ok());
        Self { client, idle, received: Vec::new() }
    }

    /// Returns once the server has answered on this connection, or the connection has failed.
    pub async fn greet(&mut self) {
        if let Ok(request) = self.client.outside_v1(Method::GET, "healthz") {
            _ = self.call(request).await;
        }
    }

    /// Sends `request` once. When this returns, its messages are synced to disk.
    pub async fn send(&mut self, request: &Prepared) -> Result<()> {
        let Some(messages) = request.messages else {
            return self.ask(&request.bytes, Success::STORED).await.map(drop);
        };
        let answer = self.ask(&request.bytes, Success::ACCEPTED).await?;
        self.client.check_accepted(&answer.body, messages)
    }

    /// Like [`Client::consume`], for the default group.
    pub async fn consume(&mut self, topic: &str, poll: Poll) -> Result<Leased> {
        let Answer { status, body, .. } =
            self.call(self.client.consume_request(topic, &Group::default(), poll)?).await?;
        let path = "GET consume".to_owned();
        self.client.leased(
            topic,
            Response { status, headers: HeaderMap::new(), body: body.into(), path, began: Instant::now() },
        )
    }

    /// Acks messages of the default group, as [`Client::settle`] does.
    pub async fn ack(&mut self, topic: &str, receipts: &[&str]) -> Result<Vec<Settled>> {
        let request = self.client.settle_request(topic, &Group::default(), Settle::Ack, receipts)?;
        let Answer { body, .. } = self.call(request).await?;
        self.client.settled(&body, receipts.len())
    }

    async fn call(&mut self, request: Request) -> Result<Answer> {
        let success = request.success;
        let bytes = self.client.encode(request)?;
        self.ask(&bytes, success).await
    }

    /// Returns the answer to `request` if it is the broker's `success`.
    async fn ask(&mut self, request: &[u8], success: Success) -> Result<Answer> {
        let client = self.client;
        let answer = timeout(client.timeout, self.exchange(request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Failure::Lost("timed out".to_owned())));
        let answer = answer.map_err(|failure| client.failed(failure))?;
        if !answer.status.is_success() {
            return Err(refusal(answer.status, &answer.body, None));
        }
        client.check_success(success, answer.status, &answer.body, "a request").map(|()| answer)
    }

    async fn exchange(&mut self, request: &[u8]) -> std::result::Result<Answer, Failure> {
        let mut stream = match self.idle.take().and_then(still_open) {
            Some(stream) => stream,
            None => Box::pin(connect(self.client)).await?,
        };
        let written = async {
            stream.write_all(request).await?;
            stream.flush().await
        };
        // A server can refuse a request and close the connection before it has read all. Its answer says more than the
        // failed write.
        let is_written = written.await.is_ok();
        let answer = answer::read(&mut stream, &mut self.received).await;
        let answer = answer.map_err(|error| failure(&error, false))?;
        self.idle = (is_written && answer.keep_alive).then_some(stream);
        Ok(answer)
    }
}

/// Returns an idle connection unless the server has closed it or written to it.
fn still_open(mut stream: Box<Stream>) -> Option<Box<Stream>> {
    stream.read(&mut [0]).now_or_never().is_none().then_some(stream)
}

async fn connect(client: &Client) -> std::result::Result<Box<Stream>, Failure> {
    let server: Uri = client.name().parse().map_err(|error| Failure::Invalid(format!("{error}")))?;
    let mut connector = client.connector.clone();
    poll_fn(|context| connector.poll_ready(context)).await.map_err(|error| failure(&*error, true))?;
    let stream = connector.call(server).await.map_err(|error| failure(&*error, true))?;
    Ok(Box::new(TokioIo::new(stream)))
}
