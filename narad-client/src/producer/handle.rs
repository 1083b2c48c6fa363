//! `Producer`: takes messages from callers, and starts a task for each lane that has work.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::{sync::Notify, task::coop::consume_budget};

use super::{
    NewMessage, Sent,
    driver::Driver,
    new_message::Prepared,
    queue::{Queue, lane_of},
    sent::{abandoned, first_failure},
};
use crate::{Client, Error, ErrorKind};

/// Sends messages to one topic. Clones share their batches and their buffer.
///
/// A message leaves at once if a connection is free. Otherwise it shares the next request with those that came
/// meanwhile. The producer repeats a request after a lost connection, a 429 or a 5xx, for as long as
/// [`timeout`](crate::ClientBuilder::timeout) says. An idempotency key keeps the broker from storing it twice, also
/// after a crash. Accepted messages of one key keep their order. Messages without a key or a partition have no order.
///
/// A message that the broker refuses fails alone. But if an earlier attempt may have stored its batch, all messages of
/// the batch fail with `OutcomeUnknown`. Each failure is also logged as an error.
///
/// ```no_run
/// # use narad_client::{Client, Error, NewMessage};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let producer = client.producer("orders");
/// for order in ["one", "two"] {
///     producer.send(NewMessage::new(order).key("customer-1")).await?; // in the buffer
/// }
/// producer.send("three").await?.await?; // on the broker's disk
/// let place = producer.send("four").await?.place().await?; // with its partition and offset
/// producer.close().await // all are on the broker's disk
/// # }
/// ```
///
/// Call [`close`](Self::close) before the program ends. A producer that is dropped sends on only while the runtime lives.
#[derive(Debug, Clone)]
pub struct Producer {
    shared: Arc<Shared>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) topic: String,
    pub(super) queue: Mutex<Queue>,
    /// Wakes the callers that wait for room in the buffer.
    pub(super) finished: Notify,
}

impl Client {
    /// Creates a producer for a topic.
    pub fn producer(&self, topic: &str) -> Producer {
        let shared = Shared {
            client: self.clone(),
            topic: topic.to_owned(),
            queue: Mutex::new(Queue::new()),
            finished: Notify::new(),
        };
        Producer { shared: Arc::new(shared) }
    }
}

impl Producer {
    /// Sets how many bytes can wait for the broker's answer before [`send`](Self::send) waits: 8 MiB by default.
    /// The limit holds for all clones together.
    #[must_use]
    pub fn buffer_bytes(self, bytes: usize) -> Self {
        self.shared.queue.lock().buffer_bytes = bytes.max(1);
        self
    }

    /// Puts a message into the buffer, and waits only while that is full. Await the returned [`Sent`] for the outcome of
    /// this message, or call [`flush`](Self::flush) for all.
    ///
    /// A reference to text or bytes is a message with that payload. If you drop the call before it returns, nothing is sent.
    ///
    /// # Errors
    /// `Invalid` if the message has more than 1 MiB, or the producer is closed.
    pub async fn send<'a>(&self, message: impl Into<NewMessage<'a>>) -> Result<Sent, Error> {
        let message = message.into().prepare()?;
        // A loop of sends must let the lanes run, also on a runtime with one thread.
        consume_budget().await;
        if let Some(sent) = self.try_push(&message)? {
            return Ok(sent);
        }
        loop {
            let finished = self.shared.finished.notified();
            if let Some(sent) = self.try_push(&message)? {
                return Ok(sent);
            }
            finished.await;
        }
    }

    /// Waits until each message that was sent before has its outcome.
    ///
    /// # Errors
    /// The error of a message that has failed since the last flush, even if its [`Sent`] has reported it.
    pub async fn flush(&self) -> Result<(), Error> {
        let unfinished = self.shared.queue.lock().unfinished();
        // A concurrent flush can take the failure from the queue, so look at the batches too.
        let mut awaited = None;
        for outcome in unfinished {
            let parts = outcome.await.map_err(|_| abandoned())?;
            awaited = awaited.or_else(|| first_failure(&parts).cloned());
        }
        self.shared.queue.lock().failure.take().or(awaited).map_or(Ok(()), Err)
    }

    /// Closes this producer and its clones for new messages, and flushes.
    ///
    /// # Errors
    /// Those of [`flush`](Self::flush).
    pub async fn close(self) -> Result<(), Error> {
        self.shared.queue.lock().is_closed = true;
        self.flush().await
    }

    /// Returns `None` if the buffer is full.
    fn try_push(&self, message: &Prepared<'_>) -> Result<Option<Sent>, Error> {
        let lane = lane_of(message);
        let mut queue = self.shared.queue.lock();
        if queue.is_closed {
            return Err(Error::new(ErrorKind::Invalid, "the producer is closed"));
        }
        if queue.is_full() {
            return Ok(None);
        }
        let (sent, idle) = queue.push(lane, message);
        drop(queue);
        if let Some(lane) = idle {
            Driver::spawn(Arc::clone(&self.shared), lane);
        }
        Ok(Some(sent))
    }
}
