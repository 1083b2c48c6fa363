//! Stores messages only if they get the offsets that the caller expects.

use std::future::pending;

use bytes::Bytes;

use super::NewMessage;
use crate::{
    Client, Error, ErrorKind,
    internal::{
        self,
        batch::{HEAD_BYTES, fill_head},
        produce,
        sizes::MAX_BATCH,
    },
};

impl Client {
    /// Stores 1 to 1000 messages in `partition` from `expected_offset` on, or none of them. Returns the offset after
    /// the last. Of callers that expect the same offset, at most one succeeds.
    ///
    /// ```no_run
    /// # async fn example(client: narad_client::Client) -> Result<(), narad_client::Error> {
    /// let next = client.append("account", 0, 0, ["opened"]).await?;
    /// client.append("account", 0, next, ["+20", "-5"]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Conflict` if the partition goes on at another offset. Replay from `expected_offset` on, and decide again. After
    /// `OutcomeUnknown`, that replay also shows whether the messages there are yours.
    pub async fn append<'a>(
        &self,
        topic: &str,
        partition: u32,
        expected_offset: u64,
        messages: impl IntoIterator<Item = impl Into<NewMessage<'a>>>,
    ) -> Result<u64, Error> {
        let (count, body) = body_of(partition, expected_offset, messages)?;
        let body = &body;
        // The offset keeps repeats out, so the request needs no key.
        let call =
            |api: internal::Client, _| async move { api.append(topic, expected_offset, body.clone()).await };
        produce::once(&self.api, self.retry(), None, pending(), call).await.0.map_err(Error::of_write)?;
        Ok(expected_offset.saturating_add(count as u64))
    }
}

/// Returns the number of messages, and the body of their request.
fn body_of<'a>(
    partition: u32,
    expected_offset: u64,
    messages: impl IntoIterator<Item = impl Into<NewMessage<'a>>>,
) -> Result<(usize, Bytes), Error> {
    let mut body = vec![0; HEAD_BYTES];
    let mut count = 0;
    for message in messages {
        if count == MAX_BATCH {
            return Err(Error::new(
                ErrorKind::Invalid,
                format!("an append has at most {MAX_BATCH} messages"),
            ));
        }
        message.into().partition(partition).prepare()?.write(&mut body);
        count += 1;
    }
    fill_head(&mut body, count, Some(expected_offset));
    Ok((count, body.into()))
}
