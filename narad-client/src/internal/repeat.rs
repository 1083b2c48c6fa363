//! Sends requests over one connection. A load generator needs this: the pool opens more connections than it was asked to.

use std::future::poll_fn;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, Uri,
    client::conn::http1::{SendRequest, handshake},
};
use tokio::time::timeout;
use tower_service::Service;

use super::{
    Client, ClientError, Group, Leased, Poll, Result, Settle, Target,
    http::{CONNECT_TIMEOUT, Request, Response},
    messages::Settled,
};

type Connection = SendRequest<Full<Bytes>>;

/// A produce that is ready to be sent.
#[derive(Clone)]
pub struct Prepared {
    request: Request,
    /// The number of messages, if it is a batch.
    messages: Option<u64>,
}

impl Client {
    /// Prepares the request of [`produce`](Self::produce).
    pub fn prepare_produce(&self, target: &Target, payload: Bytes) -> Result<Prepared> {
        Ok(Prepared { request: self.produce_request(target, payload)?, messages: None })
    }

    /// Prepares the request of [`produce_batch`](Self::produce_batch).
    pub fn prepare_batch(&self, topic: &str, messages: u64, binary: Bytes) -> Result<Prepared> {
        Ok(Prepared { request: self.batch_request(topic, binary)?, messages: Some(messages) })
    }
}

/// One connection to the server of a client. It is opened again when a request needs it.
pub struct Repeater<'a> {
    client: &'a Client,
    connection: Option<Connection>,
}

impl<'a> Repeater<'a> {
    /// Opens the connection. If that fails, the first request tries again and reports the error.
    pub async fn open(client: &'a Client) -> Self {
        Self { client, connection: connect(client).await.ok() }
    }

    /// Returns once the server has answered on this connection, or the connection has failed.
    pub async fn greet(&mut self) {
        if let Ok(request) = self.client.outside_v1(Method::GET, "healthz") {
            _ = self.call(&request).await;
        }
    }

    /// Sends `prepared` once. When this returns, its messages are synced to disk.
    pub async fn send(&mut self, prepared: &Prepared) -> Result<()> {
        let answer = self.call(&prepared.request).await?;
        prepared.messages.map_or(Ok(()), |messages| self.client.check_accepted(&answer.body, messages))
    }

    /// Like [`Client::consume`], for the default group.
    pub async fn consume(&mut self, topic: &str, poll: Poll) -> Result<Leased> {
        let answer = self.call(&self.client.consume_request(topic, &Group::default(), poll)?).await?;
        self.client.leased(topic, answer)
    }

    /// Acks messages of the default group, as [`Client::settle`] does.
    pub async fn ack(&mut self, topic: &str, receipts: &[&str]) -> Result<Vec<Settled>> {
        let answer =
            self.call(&self.client.settle_request(topic, &Group::default(), Settle::Ack, receipts)?).await?;
        self.client.settled(&answer.body, receipts.len())
    }

    async fn call(&mut self, request: &Request) -> Result<Response> {
        let mut connection = match self.connection.take() {
            Some(mut open) => open.ready().await.ok().map(|()| open),
            None => None,
        };
        let open = match &mut connection {
            Some(open) => open,
            closed => closed.insert(Box::pin(connect(self.client)).await?),
        };
        let answer = self.client.send_over(request, open).await;
        // A refusal leaves the connection usable.
        if !answer.as_ref().is_err_and(ClientError::is_lost) {
            self.connection = connection;
        }
        answer
    }
}

async fn connect(client: &Client) -> Result<Connection> {
    let server: Uri = client.name().parse().map_err(|error| ClientError::Request(format!("{error}")))?;
    let mut connector = client.connector.clone();
    poll_fn(|context| connector.poll_ready(context)).await.map_err(|error| client.failure(&*error, true))?;
    let stream = timeout(CONNECT_TIMEOUT, connector.call(server))
        .await
        .map_err(|error| client.failure(&error, true))?;
    let stream = stream.map_err(|error| client.failure(&*error, true))?;
    let (connection, driver) = handshake(stream).await.map_err(|error| client.failure(&error, true))?;
    tokio::spawn(driver);
    Ok(connection)
}
