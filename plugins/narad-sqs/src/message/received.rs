//! Describes a leased record as a message of SQS, whichever protocol has produced it.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use md5::{Digest, Md5};
use narad_broker::{Delivery, Record};
use serde::Serialize;
use serde_json::Value;

use super::{
    DEDUPLICATION_ID, Handle, ID, Id, SENDER, SENT, TRACE,
    attributes::{Attributes, as_text},
    checksum::Checksum,
    id::sequence_number_at,
};
use crate::{
    actions::Context,
    queue::{ACCOUNT, MAX_SIZE, Queue},
};

/// How long a client can repeat a receive with its `ReceiveRequestAttemptId`.
const ATTEMPT_MS: i64 = 300_000;

/// A message, as a client receives it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Described {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<&'static str, String>,
    body: String,
    #[serde(rename = "MD5OfBody")]
    of_body: Checksum,
    #[serde(rename = "MD5OfMessageAttributes", skip_serializing_if = "Option::is_none")]
    of_attributes: Option<Checksum>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_attributes: Option<Value>,
    message_id: String,
    receipt_handle: String,
}

/// The names of the attributes that a receive asks for.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) system: Vec<String>,
    pub(crate) of_message: Vec<String>,
}

impl Wanted {
    fn has_of_message(&self, name: &str) -> bool {
        self.of_message.iter().any(|pattern| {
            match pattern.strip_suffix(".*").or_else(|| pattern.strip_suffix('*')) {
                Some(prefix) => name.starts_with(prefix),
                None => pattern == "All" || pattern == name,
            }
        })
    }
}

fn header<'r>(record: &'r Record, name: &str) -> Option<&'r str> {
    as_text(record.headers.get(name)?)
}

/// Returns when a message came to this queue or, if that is later, when it was due. Its age counts from then.
pub(crate) fn age_from_ms(record: &Record) -> i64 {
    let due = header(record, "narad-deliver-at").and_then(|due| due.parse().ok());
    due.unwrap_or(i64::MIN).max(record.committed_at_ms)
}

/// Returns the message that the client gets.
pub(crate) fn describe(
    delivery: &Delivery,
    queue: &Queue,
    wanted: &Wanted,
    context: &Context<'_>,
    now_ms: i64,
) -> Described {
    let record = &delivery.record;
    let text = as_text(&record.payload);
    let limit = || queue.number(MAX_SIZE) as usize;
    let attributes = Attributes::of_record(record, text.is_none(), limit, |name| wanted.has_of_message(name));
    let body = text.map_or_else(|| STANDARD.encode(&record.payload), str::to_owned);
    let of_body = Checksum::of(&body);
    let first_ms = context.state.first_receives.note(&queue.topic, delivery, now_ms);
    let mut system = BTreeMap::new();
    if !wanted.system.is_empty() {
        let all = system_attributes(delivery, queue, context, first_ms).into_iter();
        let is_wanted = |name: &str| wanted.system.iter().any(|wanted| wanted == name || wanted == "All");
        system
            .extend(all.filter(|(name, _)| is_wanted(name)).filter_map(|(name, value)| Some((name, value?))));
    }
    // The repeat of an attempt gets the same handle, if the time of that receive is known.
    let may_be_repeat = queue.is_fifo() && delivery.deliveries == 1 && now_ms - first_ms <= ATTEMPT_MS;
    Described {
        attributes: system,
        body,
        of_body,
        of_attributes: attributes.md5(),
        message_attributes: (!attributes.0.is_empty()).then(|| attributes.into_json()),
        message_id: header(record, ID)
            .map_or_else(|| id_by_place(delivery, queue, &of_body.0).text(), str::to_owned),
        receipt_handle: Handle::of(delivery, if may_be_repeat { first_ms } else { now_ms })
            .text(&queue.topic),
    }
}

/// Returns the id of a message that was not sent over SQS. It is made from the place that the message had first.
fn id_by_place(delivery: &Delivery, queue: &Queue, md5: &[u8]) -> Id {
    let record = &delivery.record;
    let before = ["narad-first-", "narad-dead-"].into_iter().find_map(|prefix| {
        let part = |name| header(record, &format!("{prefix}{name}"));
        Some(format!("{}/{}/{}", part("topic")?, part("partition")?, part("offset")?))
    });
    let place =
        before.unwrap_or_else(|| format!("{}/{}/{}", queue.name(), delivery.partition, record.offset));
    Id::from_bits(u128::from_be_bytes(Md5::new().chain_update(place).chain_update(md5).finalize().into()))
}

fn system_attributes(
    delivery: &Delivery,
    queue: &Queue,
    context: &Context<'_>,
    first_ms: i64,
) -> [(&'static str, Option<String>); 9] {
    let record = &delivery.record;
    let text = |name| header(record, name).map(str::to_owned);
    let elsewhere: u64 =
        header(record, "narad-dead-deliveries").and_then(|count| count.parse().ok()).unwrap_or(0);
    let sequence_number =
        || match header(record, DEDUPLICATION_ID).and(header(record, ID)).and_then(Id::parse) {
            Some(id) => id.sequence_number(),
            None => sequence_number_at(record.committed_at_ms, record.offset.get()),
        };
    [
        ("SenderId", text(SENDER).or_else(|| Some(ACCOUNT.to_owned()))),
        ("SentTimestamp", text(SENT).or_else(|| Some(record.committed_at_ms.to_string()))),
        ("ApproximateReceiveCount", Some((elsewhere + u64::from(delivery.deliveries)).to_string())),
        ("ApproximateFirstReceiveTimestamp", Some(first_ms.to_string())),
        ("MessageGroupId", as_text(&record.key).filter(|key| !key.is_empty()).map(str::to_owned)),
        ("MessageDeduplicationId", text(DEDUPLICATION_ID)),
        ("SequenceNumber", queue.is_fifo().then(sequence_number)),
        ("AWSTraceHeader", text(TRACE).filter(|trace| !trace.is_empty())),
        ("DeadLetterQueueSourceArn", header(record, "narad-dead-topic").map(|topic| context.arn(topic))),
    ]
}
