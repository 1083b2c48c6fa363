//! The requests for messages: produce, consume, settle and replay.

use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Method, StatusCode, header::ACCEPT};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Client, ClientError, Result,
    batch::BINARY,
    http::{Request, Response, Success},
    message::{self, Message, Run},
};

pub(super) const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

/// The result of a search by time.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct FoundOffset {
    /// The offset of the message. Without one, the end of the partition, or the start of its oldest open transaction.
    pub offset: u64,
    timestamp_ms: Option<i64>,
}

impl FoundOffset {
    /// Returns true if the search has stopped before `end` without a message, as it does at an open transaction.
    pub fn is_short_of(self, end: u64) -> bool {
        self.timestamp_ms.is_none() && self.offset < end
    }
}

/// The destination of a produced message.
#[derive(Debug, Clone, Default)]
pub struct Target {
    /// The topic.
    pub topic: String,
    /// The key. It determines the partition if none is given.
    pub key: Option<String>,
    /// True for a message with a null payload.
    pub is_tombstone: bool,
    /// The partition.
    pub partition: Option<u32>,
    /// The headers of the message: name and value.
    pub headers: Vec<(String, String)>,
    /// How long consumers have to wait for the message.
    pub deliver_after: Option<Duration>,
    /// When consumers get the message, in Unix milliseconds.
    pub deliver_at: Option<u64>,
}

/// The group that a consumer belongs to.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// Its name; `None` for the default group.
    pub name: Option<String>,
    /// The start position, if the group must be created.
    pub start: Option<String>,
}

/// The parameters of a consume request.
#[derive(Debug, Clone, Copy)]
pub struct Poll {
    /// How long the server may wait for a message. The server limits this.
    pub wait: Duration,
    /// Consume only from this partition.
    pub partition: Option<u32>,
    /// The maximum number of messages to return, 1 to 100.
    pub max: usize,
    /// How long the leases last, if not as the topic says.
    pub lease: Option<Duration>,
}

/// The answer to a consume.
#[derive(Debug)]
pub struct Leased {
    pub batch: Vec<Message>,
    /// When the answer began to arrive. Its leases run during the download.
    pub since: Instant,
}

/// The partitions that have changed for a replay.
#[derive(Debug, Deserialize)]
pub(crate) struct Followed {
    /// The id of the topic.
    pub(crate) id: String,
    pub(crate) partitions: Vec<PartitionEnd>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PartitionEnd {
    pub(crate) partition: u32,
    pub(crate) high_watermark: u64,
}

/// The result for one receipt of a batch.
#[derive(Debug, Clone, Deserialize)]
pub struct Settled {
    /// The status that a single ack would return: 204 for success.
    pub status: u16,
    /// The reason for a failure.
    #[serde(default)]
    pub error: Option<String>,
}

/// How to settle messages.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Settle {
    /// The messages are done.
    Ack,
    /// Give the messages back at once, for another consumer.
    Release,
    /// Like `Release`, but the delivery does not count.
    Untouched,
    /// Like `Release`, but consumers get the messages only after this time.
    ReleaseAfter(Duration),
    /// Like `ReleaseAfter`. A message that has had its last delivery becomes a dead letter with this reason.
    Fail(Duration, String),
    /// Move the messages to the dead-letter topic, for this reason.
    Reject(String),
    /// Start the leases anew.
    Extend,
}

impl Client {
    /// Produces one message. When this returns, the message is synced to disk. A repeat with the same idempotency
    /// `key` stores nothing.
    pub async fn produce(&self, target: &Target, key: &str, payload: Bytes) -> Result<()> {
        self.send(self.produce_request(target, payload)?.header(IDEMPOTENCY_KEY, key)).await.map(drop)
    }

    pub(super) fn produce_request(&self, target: &Target, payload: Bytes) -> Result<Request> {
        let mut request = self
            .request(Method::POST, &["topics", &target.topic, "produce"])?
            .optional("key", target.key.as_ref())
            .optional("tombstone", target.is_tombstone.then_some(true))
            .optional("partition", target.partition)
            .optional("deliver_after", target.deliver_after.map(in_ms))
            .optional("deliver_at", target.deliver_at);
        for (name, value) in &target.headers {
            request = request.header(&format!("Narad-Header-{name}"), value);
        }
        Ok(request.body(payload).expecting(Success::Stored))
    }

    /// Returns an error unless the answer to a batch says that all its `messages` were accepted.
    pub(super) fn check_accepted(&self, answer: &[u8], messages: u64) -> Result<()> {
        #[derive(Deserialize)]
        struct Accepted {
            accepted: u64,
        }
        let reason = match serde_json::from_slice(answer) {
            Ok(Accepted { accepted }) if accepted == messages => return Ok(()),
            Ok(Accepted { accepted }) => format!("{accepted} accepted of {messages}"),
            Err(error) => error.to_string(),
        };
        Err(self.not_understood("POST produce/batch".into(), reason))
    }

    /// Leases up to `poll.max` messages. Returns none if the wait ended without one.
    pub async fn consume(&self, topic: &str, group: &Group, poll: Poll) -> Result<Leased> {
        self.leased(topic, self.send(self.consume_request(topic, group, poll)?).await?)
    }

    pub(super) fn consume_request(&self, topic: &str, group: &Group, poll: Poll) -> Result<Request> {
        Ok(self
            .list_request(topic)?
            .expecting(Success::MESSAGES)
            .query(&[("wait", in_ms(poll.wait))])
            .query(&[("max", poll.max)])
            .optional("group", group.name.as_ref())
            .optional("start", group.start.as_ref())
            .optional("partition", poll.partition)
            .optional("visibility", poll.lease.map(in_ms))
            .timeout(self.poll_timeout(poll.wait)))
    }

    /// Begins a consume that asks for several messages, in the binary form.
    fn list_request(&self, topic: &str) -> Result<Request> {
        let request = self.request(Method::GET, &["topics", topic, "consume"])?;
        Ok(request.header(ACCEPT.as_str(), BINARY))
    }

    /// Reads the answer to a consume.
    pub(super) fn leased(&self, topic: &str, response: Response) -> Result<Leased> {
        let since = response.began;
        if response.status == StatusCode::NO_CONTENT {
            return Ok(Leased { batch: Vec::new(), since });
        }
        let batch = message::parse_batch(topic, &response.body)
            .map_err(|reason| self.not_understood(response.path, reason.into()))?;
        Ok(Leased { batch, since })
    }

    /// Returns the broker's explanation if the record at `offset` was deleted or cannot be read.
    pub(super) async fn why_gone(&self, topic: &str, partition: u32, offset: u64) -> Result<Option<String>> {
        let request = self
            .request(Method::GET, &["topics", topic, "consume"])?
            .query(&[("partition", u64::from(partition)), ("offset", offset)])
            .expecting(Success::MESSAGES);
        match self.send(request).await {
            Ok(_) => Ok(None),
            Err(ClientError::Refused { status: StatusCode::GONE, message, .. }) => Ok(Some(message)),
            Err(error) => Err(error),
        }
    }

    /// Reads up to `max` consecutive messages, without leases. `max` is 1 to 1000.
    pub async fn read_run(&self, topic: &str, partition: u32, offset: u64, max: u64) -> Result<Run> {
        let request = self.list_request(topic)?.query(&[
            ("partition", u64::from(partition)),
            ("offset", offset),
            ("max", max),
        ]);
        let Response { body, path, .. } = self.send(request).await?;
        message::parse_run(topic, &body).map_err(|reason| self.not_understood(path, reason.into()))
    }

    /// Waits up to `wait` until a partition ends elsewhere than at its offset in `next`. `None` leaves a partition out.
    pub(crate) async fn follow(&self, topic: &str, next: &[Option<u64>], wait: Duration) -> Result<Followed> {
        let request = self
            .request(Method::POST, &["topics", topic, "follow"])?
            .query(&[("wait", in_ms(wait))])
            .timeout(self.poll_timeout(wait));
        self.json(request.json(&json!({ "offsets": next }))).await
    }

    /// Finds the first message that was committed at or after `unix_ms`.
    pub async fn offset_at(&self, topic: &str, partition: u32, unix_ms: u64) -> Result<FoundOffset> {
        let request = self
            .request(Method::GET, &["topics", topic, "offsets"])?
            .query(&[("partition", u64::from(partition)), ("time", unix_ms)]);
        self.json(request).await
    }

    /// Settles up to 100 receipts independently. The results are in the order of `receipts`.
    pub async fn settle(
        &self,
        topic: &str,
        group: &Group,
        how: Settle,
        receipts: &[&str],
    ) -> Result<Vec<Settled>> {
        let response = self.send(self.settle_request(topic, group, how, receipts)?).await?;
        self.settled(&response.body, receipts.len())
    }

    pub(super) fn settle_request(
        &self,
        topic: &str,
        group: &Group,
        how: Settle,
        receipts: &[&str],
    ) -> Result<Request> {
        #[derive(Serialize)]
        struct Receipts<'a> {
            receipt_handles: &'a [&'a str],
        }
        let request =
            self.request(Method::POST, &["topics", topic, "ack"])?.optional("group", group.name.as_ref());
        let request = match how {
            Settle::Ack => request,
            Settle::Release => request.query(&[("extend", "0")]),
            Settle::Untouched => request.query(&[("extend", "0"), ("untouched", "true")]),
            Settle::ReleaseAfter(delay) => request.query(&[("extend", "0"), ("retry_after", &in_ms(delay))]),
            Settle::Fail(delay, reason) => {
                request.query(&[("extend", "0"), ("reason", &reason), ("retry_after", &in_ms(delay))])
            }
            Settle::Reject(reason) => request.query(&[("reject", "true"), ("reason", &reason)]),
            Settle::Extend => request.query(&[("extend", "true")]),
        };
        Ok(request.json(&Receipts { receipt_handles: receipts }))
    }

    /// Reads the answer to a request that settles this many `receipts`.
    pub(super) fn settled(&self, answer: &[u8], receipts: usize) -> Result<Vec<Settled>> {
        #[derive(Deserialize)]
        struct Results {
            results: Vec<Settled>,
        }
        let reason = match serde_json::from_slice(answer) {
            Ok(Results { results }) if results.len() == receipts => return Ok(results),
            Ok(Results { results }) => format!("{} results for {receipts} receipts", results.len()),
            Err(error) => error.to_string(),
        };
        Err(self.not_understood("POST ack".into(), reason))
    }
}

/// Writes a duration for a query.
fn in_ms(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}
