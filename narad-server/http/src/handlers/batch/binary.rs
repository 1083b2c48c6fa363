//! Reads a batch in the binary form. A length or a count in the body never decides how much memory is reserved.

use std::time::Duration;

use bytes::Bytes;
use narad_broker::{Headers, MAX_BATCH_MESSAGES, MAX_HEADERS, Message, Offset, check_headers};
use narad_core::identity::PartitionId;

use super::{Parsed, deliver, too_many};
use crate::{
    ApiError,
    requests::form::{BINARY, NULL, flags},
};

pub(super) const MAGIC: &[u8] = b"NRB1";
/// The flags and the length of the payload.
const SMALLEST_MESSAGE: usize = 5;
const ALL_FLAGS: u8 =
    flags::KEY | flags::HEADERS | flags::PARTITION | flags::DELIVER_AFTER | flags::DELIVER_AT;

/// Reads the messages of a body. Their keys and payloads are views of it.
pub(super) fn read(body: &Bytes) -> Result<Parsed, ApiError> {
    let in_body = |reason| ApiError::bad_request(format!("body: {reason}"));
    let rest = body.strip_prefix(MAGIC).ok_or_else(|| in_body(format!("{BINARY} begins with NRB1")))?;
    let unread = &mut Unread(rest);
    let count = u32::from_be_bytes(unread.fixed("count").map_err(in_body)?) as usize;
    if count > MAX_BATCH_MESSAGES {
        return Err(too_many(count));
    }
    let expected = match i64::from_be_bytes(unread.fixed("expected_offset").map_err(in_body)?) {
        -1 => None,
        given => Some(u64::try_from(given).ok().and_then(Offset::new).ok_or_else(|| {
            ApiError::bad_request(format!("expected_offset: an offset, or -1 for none, not {given}"))
        })?),
    };
    let mut messages = Vec::with_capacity(count.min(unread.0.len() / SMALLEST_MESSAGE));
    for index in 0..count {
        let refused = |reason| ApiError::bad_request(format!("message {index}: {reason}"));
        messages.push(message(body, unread).map_err(refused)?);
    }
    match unread.0.len() {
        0 => Ok(Parsed { messages, expected }),
        more => Err(in_body(format!("{more} bytes follow the {count} messages that it announces"))),
    }
}

fn message(body: &Bytes, unread: &mut Unread<'_>) -> Result<Message, String> {
    let [set] = unread.fixed("flags")?;
    if set & !ALL_FLAGS != 0 {
        return Err(format!("flags: {:#04x} has no meaning", set & !ALL_FLAGS));
    }
    let has = |flag| set & flag != 0;
    let key = if has(flags::KEY) { body.slice_ref(unread.bytes("key")?) } else { Bytes::new() };
    let headers = if has(flags::HEADERS) { headers(unread)? } else { Headers::default() };
    let partition = has(flags::PARTITION).then(|| unread.fixed("partition")).transpose()?;
    let after = has(flags::DELIVER_AFTER).then(|| unread.fixed("deliver_after_ms")).transpose()?;
    let at = has(flags::DELIVER_AT).then(|| unread.fixed("deliver_at_ms")).transpose()?;

    let partition = partition.map(|number| PartitionId(u32::from_be_bytes(number)));
    let after = after.map(|ms| Duration::from_millis(u64::from_be_bytes(ms)));
    let at = at.map(|ms| i64::try_from(u64::from_be_bytes(ms)).unwrap_or(i64::MAX));
    let deliver = deliver(after, at).ok_or("deliver_at_ms: not together with deliver_after_ms")?;
    let message = Message { key, partition, deliver, headers, ..Message::default() };
    Ok(match unread.bytes_or_null("payload")? {
        Some(payload) => Message { payload: body.slice_ref(payload), ..message },
        None => Message { is_tombstone: true, ..message },
    })
}

fn headers(unread: &mut Unread<'_>) -> Result<Headers, String> {
    let count = u32::from_be_bytes(unread.fixed("headers")?) as usize;
    if count > MAX_HEADERS {
        return Err(format!("headers: a message has at most {MAX_HEADERS}, not {count}"));
    }
    let mut headers = Vec::new();
    for _ in 0..count {
        let name = str::from_utf8(unread.bytes("headers")?).map_err(|_| "headers: a name is not UTF-8")?;
        headers.push((name, unread.bytes_or_null("headers")?));
    }
    // This also refuses the header that marks a tombstone.
    check_headers(headers.iter().copied()).map_err(|error| error.to_string())?;
    Headers::new(headers).map_err(|_| "headers: a name is empty".to_owned())
}

/// The rest of a body. Each method takes the name of a field, for its error.
struct Unread<'a>(&'a [u8]);

impl<'a> Unread<'a> {
    fn fixed<const N: usize>(&mut self, field: &str) -> Result<[u8; N], String> {
        let (bytes, rest) =
            self.0.split_first_chunk().ok_or_else(|| format!("{field}: the body ends early"))?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn bytes_or_null(&mut self, field: &str) -> Result<Option<&'a [u8]>, String> {
        let length = u32::from_be_bytes(self.fixed(field)?);
        if length == NULL {
            return Ok(None);
        }
        let too_long = || format!("{field}: its length is {length}, but only {} bytes follow", self.0.len());
        let (bytes, rest) = self.0.split_at_checked(length as usize).ok_or_else(too_long)?;
        self.0 = rest;
        Ok(Some(bytes))
    }

    fn bytes(&mut self, field: &str) -> Result<&'a [u8], String> {
        self.bytes_or_null(field)?
            .ok_or_else(|| format!("{field}: only a payload or a header's value can be null"))
    }
}

#[cfg(test)]
mod tests;
