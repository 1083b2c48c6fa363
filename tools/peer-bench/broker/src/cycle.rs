//! Drives a running server on loopback: each of 64 connections sends, receives and deletes one message after the other.
//! `tools/sqs/bench.py` starts the servers.

use std::{
    net::{Ipv4Addr, SocketAddr},
    ptr,
    rc::Rc,
    time::{Duration, Instant},
};

use memchr::memmem;
use tokio::{
    runtime,
    task::{JoinSet, LocalSet},
};

use crate::{
    Result,
    connection::Connection,
    http::{Http, values},
    protocol::{Protocol, Request},
};

const CONNECTIONS: usize = 64;
const BODY_BYTES: usize = 256;

/// The queue under load.
enum Queue {
    /// The topic `bench` of `/v1`.
    Topic,
    /// A queue of SQS, by its URL.
    Sqs(String),
}

impl Queue {
    fn send(&self) -> Request {
        let body = "x".repeat(BODY_BYTES);
        match self {
            Self::Topic => Http.produce(None, &body),
            Self::Sqs(url) => action("SendMessage", url, &format!(r#""MessageBody":"{body}""#)),
        }
    }

    fn receive(&self) -> Request {
        match self {
            Self::Topic => Http.consume(0, 1, false),
            Self::Sqs(url) => action("ReceiveMessage", url, r#""WaitTimeSeconds":1"#),
        }
    }

    /// Returns the request that deletes the message in the answer to a receive, if there is one.
    fn delete(&self, answer: &[u8]) -> Option<Request> {
        let Self::Sqs(url) = self else { return Http.handles(answer).first().map(|one| Http.ack(&[one])) };
        // moto writes a space after the colon.
        let handle = [r#""ReceiptHandle":""#, r#""ReceiptHandle": ""#]
            .into_iter()
            .find_map(|start| values(answer, start, b'"').next())?;
        Some(action("DeleteMessage", url, &format!(r#""ReceiptHandle":"{handle}""#)))
    }
}

/// No server checks the signature, but moto finds the service by it.
fn action(name: &str, url: &str, parameters: &str) -> Request {
    let body = format!(r#"{{"QueueUrl":"{url}",{parameters}}}"#);
    Request::single(format!(
        "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-amz-json-1.0\r\nx-amz-target: AmazonSQS.{name}\r\n\
         authorization: AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/sqs/aws4_request, SignedHeaders=host, Signature=0\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    ))
}

/// Takes `PORT SECONDS [QUEUE_URL]`, and prints the messages a second.
pub fn run(arguments: &[String]) -> Result<()> {
    let (port, seconds, queue) = match arguments {
        [port, seconds] => (port, seconds, Queue::Topic),
        [port, seconds, url] => (port, seconds, Queue::Sqs(url.clone())),
        _ => return Err("cycle needs PORT SECONDS [QUEUE_URL]".into()),
    };
    let (address, queue) = (SocketAddr::from((Ipv4Addr::LOCALHOST, port.parse()?)), Rc::new(queue));
    let (duration, began) = (Duration::try_from_secs_f64(seconds.parse()?)?, Instant::now());
    LocalSet::new().block_on(&runtime::Builder::new_current_thread().enable_all().build()?, async {
        let mut clients = JoinSet::new();
        for _ in 0..CONNECTIONS {
            clients.spawn_local(client(address, Rc::clone(&queue), began + duration));
        }
        let messages = clients.join_all().await.into_iter().sum::<Result<usize>>()?;
        println!("{}", messages as f64 / began.elapsed().as_secs_f64());
        Ok(())
    })
}

/// Returns how many messages it has deleted.
async fn client(address: SocketAddr, queue: Rc<Queue>, until: Instant) -> Result<usize> {
    let (send, receive, mut messages) = (queue.send(), queue.receive(), 0);
    let mut connection = Connection::open(address, &Http).await?;
    let close = memmem::Finder::new("Connection: close");
    let mut ask = async |request: &Request| -> Result<Option<Request>> {
        let answer = connection.ask(request).await?;
        let delete = if ptr::eq(request, &receive) { queue.delete(answer) } else { None };
        // moto answers one request on a connection.
        if close.find(answer).is_some() {
            connection = Connection::open(address, &Http).await?;
        }
        Ok(delete)
    };
    while Instant::now() < until {
        ask(&send).await?;
        let delete = loop {
            if let Some(delete) = ask(&receive).await? {
                break delete;
            }
        };
        ask(&delete).await?;
        messages += 1;
    }
    Ok(messages)
}
