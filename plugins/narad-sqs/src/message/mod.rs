//! What a message of SQS is in a topic.
//!
//! The body is the payload, the group is the key, and each attribute is a header. SQS's own data are in headers whose
//! names begin with `narad-x-sqs-`.

mod attributes;
mod checksum;
mod handle;
mod id;
mod number;
mod received;
mod sent;

pub(crate) use self::{
    handle::Handle,
    id::{Id, Sequence},
    received::{Described, Wanted, age_from_ms, describe},
    sent::{Draft, MAX_BYTES, Outgoing, Sent, check_id, too_long},
};

const ID: &str = "narad-x-sqs-id";
/// When the message was sent, in Unix milliseconds.
const SENT: &str = "narad-x-sqs-sent";
/// The user that sent it. Absent while security is off.
const SENDER: &str = "narad-x-sqs-sender";
const DEDUPLICATION_ID: &str = "narad-x-sqs-deduplication-id";
/// Its `AWSTraceHeader`.
const TRACE: &str = "narad-x-sqs-trace";
/// The name of an attribute follows, and the header has its data type. Absent for `String`.
const TYPE_OF: &str = "narad-x-sqs-type-";
