//! Writes lines as the body of a batch. Each is stored exactly as if it had been produced alone.

use bytes::Bytes;

use crate::client::{
    Target,
    batch::{Content, Deliver, HEAD_BYTES, fill_head},
};

/// The size of the length before a payload.
const LENGTH_BYTES: usize = 4;

/// What all messages for one target have in common.
pub(super) struct Envelope {
    /// A message up to the length of its payload.
    head: Vec<u8>,
}

impl Envelope {
    pub(super) fn new(target: &Target) -> Self {
        let mut head = Vec::new();
        write_message(target, None, &mut head);
        head.truncate(head.len() - LENGTH_BYTES);
        Self { head }
    }

    /// Returns how many bytes `payload` takes in a body.
    pub(super) fn size_of(&self, payload: &[u8]) -> usize {
        self.head.len() + LENGTH_BYTES + payload.len()
    }

    pub(super) fn body(&self, payloads: &[&Bytes]) -> Bytes {
        let mut body = vec![0; HEAD_BYTES];
        fill_head(&mut body, payloads.len(), None);
        for payload in payloads {
            body.extend_from_slice(&self.head);
            body.extend_from_slice(&(payload.len() as u32).to_be_bytes());
            body.extend_from_slice(payload);
        }
        body.into()
    }
}

/// Returns a batch of one message that must get the offset `expected`.
pub(crate) fn append_body(target: &Target, expected: u64, payload: &[u8]) -> Bytes {
    let mut body = vec![0; HEAD_BYTES];
    fill_head(&mut body, 1, Some(expected));
    write_message(target, (!target.is_tombstone).then_some(payload), &mut body);
    body.into()
}

/// Appends a message for `target` to `body`.
fn write_message(target: &Target, payload: Option<&[u8]>, body: &mut Vec<u8>) {
    let named = named(&target.headers);
    let headers = named
        .iter()
        .flat_map(|(name, values)| values.iter().map(|value| (name.as_str(), Some(value.as_bytes()))));
    let after = target.deliver_after.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
    let content = Content {
        key: target.key.as_deref().unwrap_or_default().as_bytes(),
        headers: headers.collect(),
        partition: target.partition,
        deliver: after.map(Deliver::AfterMs).or(target.deliver_at.map(Deliver::AtUnixMs)),
        payload,
    };
    content.write(body);
}

/// Returns the headers as HTTP would deliver them: names in lower case, values without the spaces around them, and the
/// values of one name together.
fn named(given: &[(String, String)]) -> Vec<(String, Vec<&str>)> {
    let mut named: Vec<(String, Vec<&str>)> = Vec::new();
    for (name, value) in given {
        let (name, value) = (name.to_ascii_lowercase(), value.trim_matches(' '));
        match named.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(value),
            None => named.push((name, vec![value])),
        }
    }
    named
}
