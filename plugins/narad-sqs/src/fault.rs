//! Errors as AWS names them. This is the only place that maps the broker's errors to codes.

use std::fmt::Display;

use narad_broker::{BrokerError, ErrorKind, Session};
use narad_http::{ApiError, shortened};

/// A kind of error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Code {
    pub(crate) status: u16,
    /// Its `__type` in the JSON protocol.
    pub(crate) json: &'static str,
    /// Its code in the query protocol, and in the entries of a batch.
    pub(crate) query: &'static str,
}

macro_rules! codes {
    ($($name:ident = $status:literal $json:literal $query:literal;)*) => {
        $(pub(crate) const $name: Code = Code { status: $status, json: $json, query: $query };)*
    };
}

codes! {
    ACCESS_DENIED = 403 "com.amazon.coral.service#AccessDeniedException" "AccessDenied";
    BAD_ACTION = 400 "com.amazon.coral.service#UnknownOperationException" "InvalidAction";
    BAD_ATTRIBUTE_NAME = 400 "com.amazonaws.sqs#InvalidAttributeName" "InvalidAttributeName";
    BAD_ATTRIBUTE_VALUE = 400 "com.amazonaws.sqs#InvalidAttributeValue" "InvalidAttributeValue";
    BAD_CONTENTS = 400 "com.amazonaws.sqs#InvalidMessageContents" "InvalidMessageContents";
    BAD_ENTRY_ID = 400 "com.amazonaws.sqs#InvalidBatchEntryId" "AWS.SimpleQueueService.InvalidBatchEntryId";
    BAD_HANDLE = 404 "com.amazonaws.sqs#ReceiptHandleIsInvalid" "ReceiptHandleIsInvalid";
    BAD_SIGNATURE = 403 "com.amazon.coral.service#InvalidSignatureException" "SignatureDoesNotMatch";
    BAD_VALUE = 400 "com.amazon.coral.service#InvalidParameterValueException" "InvalidParameterValue";
    BATCH_TOO_LONG = 400 "com.amazonaws.sqs#BatchRequestTooLong" "AWS.SimpleQueueService.BatchRequestTooLong";
    EMPTY_BATCH = 400 "com.amazonaws.sqs#EmptyBatchRequest" "AWS.SimpleQueueService.EmptyBatchRequest";
    EMPTY_VALUE = 400 "com.amazonaws.sqs#EmptyValue" "EmptyValue";
    FAILED = 500 "com.amazon.coral.service#InternalFailure" "InternalFailure";
    INCOMPLETE_SIGNATURE = 400 "com.amazon.coral.service#IncompleteSignatureException" "IncompleteSignature";
    MALFORMED = 400 "com.amazon.coral.service#SerializationException" "MalformedInput";
    MISSING = 400 "com.amazon.coral.service#MissingRequiredParameterException" "MissingParameter";
    NO_ACTION = 404 "com.amazon.coral.service#UnknownOperationException" "MissingAction";
    NO_ORIGIN = 400 "com.amazonaws.sqs#CouldNotDetermineMessageSource" "CouldNotDetermineMessageSource";
    NO_QUEUE = 400 "com.amazonaws.sqs#QueueDoesNotExist" "AWS.SimpleQueueService.NonExistentQueue";
    NO_RESOURCE = 404 "com.amazonaws.sqs#ResourceNotFoundException" "ResourceNotFoundException";
    NO_SIGNATURE = 403 "com.amazon.coral.service#MissingAuthenticationTokenException" "MissingAuthenticationToken";
    OVER_LIMIT = 403 "com.amazonaws.sqs#OverLimit" "OverLimit";
    QUEUE_EXISTS = 400 "com.amazonaws.sqs#QueueNameExists" "QueueAlreadyExists";
    SAME_ENTRY_ID = 400 "com.amazonaws.sqs#BatchEntryIdsNotDistinct" "AWS.SimpleQueueService.BatchEntryIdsNotDistinct";
    THROTTLED = 403 "com.amazonaws.sqs#RequestThrottled" "RequestThrottled";
    TIMEOUT = 408 "com.amazon.coral.service#RequestTimeoutException" "RequestTimeout";
    TOO_MANY_ENTRIES = 400 "com.amazonaws.sqs#TooManyEntriesInBatchRequest" "AWS.SimpleQueueService.TooManyEntriesInBatchRequest";
    UNAVAILABLE = 503 "com.amazon.coral.service#ServiceUnavailableException" "ServiceUnavailable";
    UNKNOWN_KEY = 403 "com.amazon.coral.service#UnrecognizedClientException" "InvalidClientTokenId";
    UNSUPPORTED = 400 "com.amazonaws.sqs#UnsupportedOperation" "AWS.SimpleQueueService.UnsupportedOperation";
}

/// Why a request, or one entry of a batch, has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) code: Code,
    pub(crate) message: String,
    /// The name of the right or the limit of this front end that refuses it. The session logs the broker's.
    refusal: Option<&'static str>,
}

pub(crate) type Result<T> = std::result::Result<T, Fault>;

impl Fault {
    /// Says that the right or the limit of this name refuses the request. The message must have no secret.
    pub(crate) fn refused_by(self, refusal: &'static str) -> Self {
        Self { refusal: Some(refusal), ..self }
    }

    /// Logs the fault if it is such a refusal.
    pub(crate) fn log(&self, session: &Session) {
        if let Some(refusal) = self.refusal {
            session.log_refusal(refusal, &self.message);
        }
    }
}

impl Code {
    pub(crate) fn says(self, message: impl Into<String>) -> Fault {
        Fault { code: self, message: shortened(message.into()), refusal: None }
    }

    /// Returns true if the client has caused the error.
    pub(crate) fn is_of_sender(self) -> bool {
        self.status < 500
    }
}

/// Returns the value of a parameter that must be given and not be empty.
pub(crate) fn required(name: &str, value: Option<String>) -> Result<String> {
    value.filter(|value| !value.is_empty()).ok_or_else(|| missing(name))
}

pub(crate) fn missing(name: &str) -> Fault {
    MISSING.says(format!("The request must contain the parameter {name}."))
}

pub(crate) fn bad_value(name: &str, value: impl Display, reason: &str) -> Fault {
    BAD_VALUE.says(format!("Value {value} for parameter {name} is invalid. Reason: {reason}"))
}

/// Checks that a number is from `least` to `most`, if it is given.
pub(crate) fn within(name: &str, value: Option<i64>, least: u32, most: u32) -> Result<Option<u32>> {
    let Some(value) = value else { return Ok(None) };
    if let Some(value) = u32::try_from(value).ok().filter(|value| (least..=most).contains(value)) {
        return Ok(Some(value));
    }
    let reason = match least {
        0 => format!("Must be >= 0 and <= {most}, if provided."),
        _ => format!("Must be between {least} and {most}, if provided."),
    };
    Err(bad_value(name, value, &reason))
}

impl From<BrokerError> for Fault {
    fn from(error: BrokerError) -> Self {
        let code = match (&error, error.kind()) {
            (BrokerError::NoTopic(_) | BrokerError::TopicName(_), _) => {
                return NO_QUEUE.says("The specified queue does not exist.");
            }
            (BrokerError::TopicExistsInOtherCase { .. }, _) => UNSUPPORTED,
            (_, ErrorKind::Forbidden) => ACCESS_DENIED,
            (_, ErrorKind::TooMany) => THROTTLED,
            (_, ErrorKind::Unavailable) => UNAVAILABLE,
            (_, ErrorKind::Failed) => {
                tracing::error!(%error, "a request of SQS failed");
                FAILED
            }
            _ => BAD_VALUE,
        };
        code.says(error.to_string())
    }
}

impl From<ApiError> for Fault {
    fn from(error: ApiError) -> Self {
        match error.status().as_u16() {
            403 => ACCESS_DENIED.says(error.message()).refused_by("origin"),
            408 => TIMEOUT.says(error.message()).refused_by("timeout"),
            413 => crate::message::too_long(crate::message::MAX_BYTES),
            503 => UNAVAILABLE.says(error.message()),
            _ => MALFORMED.says(error.message()),
        }
    }
}
