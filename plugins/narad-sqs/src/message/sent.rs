//! Checks a message that a client sends, and turns it into one for the broker.

use std::{collections::BTreeMap, time::Duration};

use axum::http::HeaderName;
use narad_broker::{DeliverTime, Envelope, Headers, Message, Once};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{
    DEDUPLICATION_ID, ID, Id, SENDER, SENT, TRACE,
    attributes::{Attributes, ENCODING, Given, STRING, as_text, check_value, decoded_size},
    checksum::Checksum,
};
use crate::{
    actions::Context,
    fault::{BAD_CONTENTS, BAD_VALUE, Fault, Result, bad_value, missing, required},
    queue::{DELAY, MAX_SIZE, Queue},
    wire::is_all_text,
};

/// The most bytes of a message with its attributes, and of a batch.
pub(crate) const MAX_BYTES: usize = 1 << 20;
const TRACE_ATTRIBUTE: &str = "AWSTraceHeader";
const TRACE_HEADER: HeaderName = HeaderName::from_static("x-amzn-trace-id");
const MAX_TRACE_BYTES: usize = 4096;
const NOT_FOR_THIS_QUEUE: &str = "The request include parameter that is not valid for this queue type.";

/// A message, as a client sends it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Draft {
    /// Only in a request of its own.
    pub(crate) queue_url: Option<String>,
    /// Only in a batch.
    pub(crate) id: Option<String>,
    message_body: Option<String>,
    delay_seconds: Option<i64>,
    message_attributes: Option<BTreeMap<String, Given>>,
    message_system_attributes: Option<BTreeMap<String, Given>>,
    message_deduplication_id: Option<String>,
    message_group_id: Option<String>,
}

/// A message that is ready for the broker.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) envelope: Envelope,
    pub(crate) answer: Sent,
}

/// The answer for a message that is stored.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Sent {
    #[serde(rename = "MD5OfMessageAttributes", skip_serializing_if = "Option::is_none")]
    of_attributes: Option<Checksum>,
    #[serde(rename = "MD5OfMessageBody")]
    of_body: Checksum,
    #[serde(rename = "MD5OfMessageSystemAttributes", skip_serializing_if = "Option::is_none")]
    of_system_attributes: Option<Checksum>,
    message_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence_number: Option<String>,
}

impl Sent {
    /// Takes the id of the `first` message, if this one repeats it.
    pub(crate) fn or_repeat_of(self, first: Option<u128>) -> Self {
        match first.map(Id) {
            Some(id) => Self { message_id: id.text(), sequence_number: Some(id.sequence_number()), ..self },
            None => self,
        }
    }
}

pub(crate) fn too_long(limit: usize) -> Fault {
    BAD_VALUE
        .says(format!(
            "One or more parameters are invalid. Reason: Message must be shorter than {limit} bytes."
        ))
        .refused_by("size")
}

/// Checks the id of a group, of a deduplication or of an attempt.
pub(crate) fn check_id(name: &str, id: Option<&str>) -> Result<()> {
    match id.filter(|id| !(1..=128).contains(&id.len()) || !id.bytes().all(|byte| byte.is_ascii_graphic())) {
        Some(id) => Err(bad_value(
            name,
            id,
            &format!("{name} can only include alphanumeric and punctuation characters. 1 to 128 in length."),
        )),
        None => Ok(()),
    }
}

impl Draft {
    /// Returns the bytes that count against the limits.
    pub(crate) fn size(&self) -> usize {
        let body = self.message_body.as_deref().unwrap_or_default();
        let (mut of_body, mut of_attributes) = (body.len(), 0);
        for (name, value) in self.message_attributes.iter().flatten() {
            match &**name {
                ENCODING => of_body = decoded_size(body),
                _ => of_attributes += name.len() + value.size(),
            }
        }
        of_body + of_attributes
    }

    /// Checks that the message has what a FIFO queue needs.
    fn check_for_fifo(&self, queue: &Queue) -> Result<()> {
        if queue.is_fifo() && self.message_group_id.is_none() {
            return Err(missing("MessageGroupId"));
        }
        if queue.is_fifo() && self.message_deduplication_id.is_none() && !queue.deduplicates_by_content() {
            return Err(BAD_VALUE.says(
                "The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly",
            ));
        }
        Ok(())
    }

    /// Checks the message, and gives it its id.
    pub(crate) fn prepare(self, queue: &Queue, context: &Context<'_>) -> Result<Outgoing> {
        let limit = queue.number(MAX_SIZE) as usize;
        if self.size() > limit {
            return Err(too_long(limit));
        }
        let (group, deduplication_id) =
            (self.message_group_id.as_deref(), self.message_deduplication_id.as_deref());
        check_id("MessageGroupId", group)?;
        check_id("MessageDeduplicationId", deduplication_id)?;
        if let Some(id) = deduplication_id.filter(|_| !queue.is_fifo()) {
            return Err(bad_value("MessageDeduplicationId", id, NOT_FOR_THIS_QUEUE));
        }
        let (delay, fifo) = (self.delay(queue)?, self.check_for_fifo(queue));
        let body = required("MessageBody", self.message_body)?;
        if !is_all_text(&body) {
            return Err(BAD_CONTENTS.says(
                "Invalid characters found. Valid unicode characters are #x9 | #xA | #xD | #x20 to #xD7FF | #xE000 to #xFFFD | \
                 #x10000 to #x10FFFF",
            ));
        }
        fifo?;
        let attributes = Attributes::check(self.message_attributes.unwrap_or_default())?;
        let system = system_attributes(self.message_system_attributes.unwrap_or_default())?;

        let now_ms = context.state.broker.unix_ms();
        let id = if queue.is_fifo() { context.state.sequence.next(now_ms) } else { Id::random() };
        let by_content = || queue.is_fifo().then(|| hex::encode(Sha256::digest(&body)));
        let deduplication_id = self.message_deduplication_id.or_else(by_content);
        let group = self.message_group_id.unwrap_or_default();
        let scope = if queue.deduplicates_by_group() { &*group } else { "" };
        let once = deduplication_id.as_ref().map(|name| Once::new([scope.as_bytes(), name.as_bytes()], id.0));

        let of_request = context.request.headers.get(TRACE_HEADER).map(|value| value.as_bytes());
        let trace = system.0.get(TRACE_ATTRIBUTE).map(|(_, value)| &**value).or(of_request);
        let trace = trace.filter(|trace| trace.len() <= MAX_TRACE_BYTES && as_text(trace).is_some());
        let (id_text, sent, types) = (id.text(), now_ms.to_string(), Vec::from_iter(attributes.types()));
        let own = [
            (ID, Some(id_text.as_bytes())),
            (SENT, Some(sent.as_bytes())),
            (SENDER, context.session.caller().name().map(|name| name.as_bytes())),
            (DEDUPLICATION_ID, deduplication_id.as_ref().map(String::as_bytes)),
            (TRACE, trace),
        ];
        let types = types.iter().map(|(name, data_type)| (&**name, Some(data_type.as_bytes())));
        // These fail only for empty names, which were refused.
        let own = Headers::new(own.into_iter().filter(|(_, value)| value.is_some()).chain(types))
            .unwrap_or_default();
        let headers = Headers::new(attributes.values()).unwrap_or_default();

        let answer = Sent {
            of_attributes: attributes.md5(),
            of_body: Checksum::of(&body),
            of_system_attributes: system.md5(),
            message_id: id_text,
            sequence_number: once.map(|_| id.sequence_number()),
        };
        let mut envelope = Envelope::from(Message {
            key: group.into(),
            payload: attributes.payload(body)?.into(),
            partition: None,
            is_tombstone: false,
            deliver: (delay > 0).then(|| DeliverTime::After(Duration::from_secs(delay))),
            headers,
            trace: match attributes.has_trace() {
                true => Headers::default(),
                false => narad_http::protocol::trace_of(&context.request.headers),
            },
        });
        (envelope.own, envelope.once) = (own, once);
        Ok(Outgoing { envelope, answer })
    }

    /// Returns the delay in seconds.
    fn delay(&self, queue: &Queue) -> Result<u64> {
        match self.delay_seconds {
            Some(seconds @ (..=-1 | 901..)) => {
                Err(bad_value("DelaySeconds", seconds, "DelaySeconds must be >= 0 and <= 900."))
            }
            Some(seconds @ 1..) if queue.is_fifo() => {
                Err(bad_value("DelaySeconds", seconds, NOT_FOR_THIS_QUEUE))
            }
            Some(seconds) if !queue.is_fifo() => Ok(seconds.unsigned_abs()),
            _ => Ok(queue.number(DELAY).into()),
        }
    }
}

fn system_attributes(given: BTreeMap<String, Given>) -> Result<Attributes> {
    let checked = given.into_iter().map(|(name, given)| match check_value(&name, given) {
        _ if name != TRACE_ATTRIBUTE => Err(format!("Message system attribute name '{name}' is invalid.")),
        Ok((data_type, value)) if data_type != STRING || value.len() > MAX_TRACE_BYTES => Err(format!(
            "Message system attribute '{name}' must be a String of at most {MAX_TRACE_BYTES} bytes."
        )),
        value => Ok((name, value?)),
    });
    checked.collect::<std::result::Result<_, _>>().map(Attributes).map_err(|why| BAD_VALUE.says(why))
}
