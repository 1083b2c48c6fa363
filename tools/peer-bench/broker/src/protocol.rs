//! What the load needs from a protocol. It only makes and reads bytes, so all else is the same for both servers.

use crate::Result;

/// The bytes of one write, and the number of answers that they get.
pub struct Request {
    pub bytes: Vec<u8>,
    pub answers: usize,
}

impl Request {
    pub fn single(text: String) -> Self {
        Self { bytes: text.into_bytes(), answers: 1 }
    }
}

/// All requests are for one topic, or one stream.
pub trait Protocol: Sync {
    /// Returns the length of the first answer in `bytes`, or `None` if it is not complete. A refusal is an error.
    fn answer_length(&self, bytes: &[u8]) -> Result<Option<usize>>;

    /// Succeeds once the server is ready.
    fn ping(&self) -> Request;

    /// Creates the topic. Also returns a produce for each partition, so that all are open before the clock starts.
    /// If they are `delayed`, no consumer gets their messages.
    fn create(&self, partitions: usize, delayed: bool) -> (Request, Vec<Request>);

    fn produce(&self, key: Option<usize>, payload: &str) -> Request;

    fn produce_batch(&self, payloads: &[String]) -> Request;

    /// Waits for up to a second for a message. A `pinned` consumer asks only the partition with its number.
    fn consume(&self, consumer: usize, max: usize, pinned: bool) -> Request;

    /// Like `consume`, in the most compact form that the protocol has.
    fn consume_binary(&self, consumer: usize, max: usize) -> Request {
        self.consume(consumer, max, false)
    }

    /// Returns the handles of the messages in the answer to a consume.
    fn handles<'a>(&self, answer: &'a [u8]) -> Vec<&'a str>;

    fn ack(&self, handles: &[&str]) -> Request;

    /// Returns how many messages the answer to an ack confirms.
    fn acked(&self, answer: &[u8]) -> Result<usize>;

    /// Asks how many messages consumers can read.
    fn count(&self) -> Request;

    /// Reads the answer to `count`.
    fn counted(&self, answer: &[u8]) -> Result<usize>;
}
