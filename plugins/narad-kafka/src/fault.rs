//! Kafka's errors, and which of them stands for each error of the broker.

use kafka_protocol::{ResponseError, protocol::StrBytes};
use narad_broker::{BrokerError, ErrorKind, Exceeded, front_end::NoMemory};

/// The longest message, in bytes. A message can repeat a client's input, and old versions limit strings to 32 KiB.
const MAX_MESSAGE_BYTES: usize = 1024;
/// The most bytes of all messages for the partitions of one answer.
const MAX_MESSAGES_BYTES: usize = 64 << 10;

pub(crate) type Result<T, E = Fault> = std::result::Result<T, E>;

/// An error of Kafka's protocol, with its cause in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) error: ResponseError,
    pub(crate) reason: String,
}

impl Fault {
    pub(crate) fn new(error: ResponseError, reason: impl Into<String>) -> Self {
        let mut reason = reason.into();
        reason.truncate(reason.floor_char_boundary(MAX_MESSAGE_BYTES));
        reason.shrink_to_fit();
        Self { error, reason }
    }

    /// Returns the value of a field `error_code`.
    pub(crate) fn code(&self) -> i16 {
        self.error.code()
    }

    /// Returns the value of a field `error_message`.
    pub(crate) fn message(&self) -> Option<StrBytes> {
        (!self.reason.is_empty()).then(|| self.reason.clone().into())
    }
}

/// Limits the messages for the partitions of one answer. A request names a partition with a few bytes.
#[derive(Debug, Default)]
pub(crate) struct Reasons {
    bytes: usize,
}

impl Reasons {
    /// Returns `fault`, without its reason if the answer has no room for that.
    pub(crate) fn limit(&mut self, fault: &Fault) -> Fault {
        self.bytes = self.bytes.saturating_add(fault.reason.len());
        if self.bytes <= MAX_MESSAGES_BYTES { fault.clone() } else { Fault::new(fault.error, "") }
    }
}

/// The error for a request about a topic or a partition. Requests about groups have other codes for most of these.
impl From<BrokerError> for Fault {
    fn from(error: BrokerError) -> Self {
        let code = error_of(&error);
        if code == ResponseError::UnknownServerError {
            tracing::error!(%error, "a request of a Kafka client failed");
            // The cause may name files of the server.
            return Self::new(code, "the broker failed; its log says why");
        }
        Self::new(code, error.to_string())
    }
}

impl From<NoMemory> for Fault {
    fn from(error: NoMemory) -> Self {
        Self::new(ResponseError::KafkaStorageError, error.to_string())
    }
}

fn error_of(error: &BrokerError) -> ResponseError {
    match error {
        BrokerError::TopicName(_) | BrokerError::TopicExistsInOtherCase { .. } => {
            ResponseError::InvalidTopicException
        }
        BrokerError::TopicExists { .. } => ResponseError::TopicAlreadyExists,
        BrokerError::Invalid { name: "partition", .. } => ResponseError::UnknownTopicOrPartition,
        BrokerError::NotOwner { .. } | BrokerError::Moved(_) | BrokerError::Away(_) => {
            ResponseError::NotLeaderOrFollower
        }
        BrokerError::Unconfirmed | BrokerError::InDoubt(_) | BrokerError::Stopped => {
            ResponseError::RequestTimedOut
        }
        BrokerError::Expired { .. } => ResponseError::OffsetOutOfRange,
        BrokerError::Quota(Exceeded::Topics { .. }) => ResponseError::PolicyViolation,
        BrokerError::Message { source, .. } if source.kind() == ErrorKind::Invalid => {
            ResponseError::InvalidRecord
        }
        BrokerError::Message { source, .. } => error_of(source),
        other => match other.kind() {
            ErrorKind::Invalid | ErrorKind::Mismatch | ErrorKind::Gone => ResponseError::InvalidRequest,
            ErrorKind::Forbidden => ResponseError::TopicAuthorizationFailed,
            ErrorKind::NotFound => ResponseError::UnknownTopicOrPartition,
            ErrorKind::Conflict => ResponseError::PolicyViolation,
            ErrorKind::TooLarge => ResponseError::MessageTooLarge,
            // Clients try again after this error.
            ErrorKind::TooMany | ErrorKind::Unavailable => ResponseError::KafkaStorageError,
            ErrorKind::Failed => ResponseError::UnknownServerError,
        },
    }
}
