//! Writes the binary form of a batch.

use bytes::BufMut;

use super::{BATCH_MAGIC, NULL, flags};

/// The size of what comes before the first message.
pub const HEAD_BYTES: usize = 16;

/// What a producer says of a message. Each part must be shorter than 4 GiB.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content<'a> {
    /// Empty if there is none.
    pub key: &'a [u8],
    pub headers: Vec<(&'a str, Option<&'a [u8]>)>,
    pub partition: Option<u32>,
    pub deliver: Option<Deliver>,
    /// `None` for a tombstone.
    pub payload: Option<&'a [u8]>,
}

/// When consumers get a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deliver {
    AfterMs(u64),
    AtUnixMs(u64),
}

/// Fills in the first [`HEAD_BYTES`] of a body that has `count` messages after them. With `expected`, the batch must
/// begin at that offset.
pub fn fill_head(mut body: &mut [u8], count: usize, expected: Option<u64>) {
    body.put_slice(BATCH_MAGIC);
    body.put_u32(count as u32);
    // No partition reaches the largest offset. A cast could give -1, which expects none.
    body.put_i64(expected.map_or(-1, |offset| i64::try_from(offset).unwrap_or(i64::MAX)));
}

impl Content<'_> {
    /// Appends the message to `body`.
    pub fn write(&self, body: &mut Vec<u8>) {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let (time_flag, time) = match self.deliver {
            Some(Deliver::AfterMs(ms)) => (flags::DELIVER_AFTER, Some(ms)),
            Some(Deliver::AtUnixMs(ms)) => (flags::DELIVER_AT, Some(ms)),
            None => (0, None),
        };
        body.push(
            flag(!self.key.is_empty(), flags::KEY)
                | flag(!self.headers.is_empty(), flags::HEADERS)
                | flag(self.partition.is_some(), flags::PARTITION)
                | time_flag,
        );
        if !self.key.is_empty() {
            put_sized(body, Some(self.key));
        }
        if !self.headers.is_empty() {
            body.put_u32(self.headers.len() as u32);
            for (name, value) in &self.headers {
                put_sized(body, Some(name.as_bytes()));
                put_sized(body, *value);
            }
        }
        if let Some(partition) = self.partition {
            body.put_u32(partition);
        }
        if let Some(ms) = time {
            body.put_u64(ms);
        }
        put_sized(body, self.payload);
    }
}

fn put_sized(body: &mut Vec<u8>, bytes: Option<&[u8]>) {
    body.extend_from_slice(&bytes.map_or(NULL, |bytes| bytes.len() as u32).to_be_bytes());
    body.extend_from_slice(bytes.unwrap_or_default());
}
