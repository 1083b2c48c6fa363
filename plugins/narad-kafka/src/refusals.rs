//! Logs the answers that say that a right or a limit of this front end has refused a request.
//!
//! Many answers have only a code, and clients try again without a word. The session logs the broker's own refusals.

use kafka_protocol::{ResponseError, messages::ApiKey};
use narad_broker::Session;

use crate::{fault::Fault, metrics::code_name};

/// Logs the first error of an answer, if it is such a refusal.
pub(crate) fn log_answer(session: &Session, key: ApiKey, code: i16) {
    let error = ResponseError::try_from_code(code);
    if let Some((refusal, cause)) = error.and_then(|error| refusal_of(key, error)) {
        session.log_refusal(refusal, format_args!("{key:?} gets {}: {cause}", code_name(code)));
    }
}

/// Logs why a batch for `topic` was refused before it reached the broker, if a limit can be the cause.
pub(crate) fn log_batch(session: &Session, topic: &str, fault: &Fault) {
    let refusal = match fault.error {
        ResponseError::MessageTooLarge => "size",
        ResponseError::InvalidTimestamp => "timestamp",
        ResponseError::InvalidRecord => "message",
        _ => return,
    };
    session.log_refusal(refusal, format_args!("a write to {topic}: {}", fault.reason));
}

/// Returns the name of the right or the limit, and the cause in words.
fn refusal_of(key: ApiKey, error: ResponseError) -> Option<(&'static str, &'static str)> {
    let is_of_member = matches!(
        key,
        ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::LeaveGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
    );
    Some(match error {
        ResponseError::ClusterAuthorizationFailed => ("admin", "this needs the grant admin"),
        ResponseError::GroupAuthorizationFailed => {
            ("group", "the user needs the grant to consume each topic of the group")
        }
        ResponseError::TransactionalIdAuthorizationFailed => {
            ("transactional_id", "the id belongs to another user, or this one may not produce")
        }
        ResponseError::GroupMaxSizeReached => ("members", "the group has as many members as it may"),
        ResponseError::ShareSessionLimitReached => {
            ("share_sessions", "the connection has too many share sessions, or they find no room")
        }
        ResponseError::InvalidSessionTimeout => ("timeout", "session.timeout.ms is out of range"),
        ResponseError::InvalidTransactionTimeout => {
            ("timeout", "transaction.timeout.ms is not within kafka.max_transaction_timeout")
        }
        ResponseError::OffsetMetadataTooLarge => ("size", "the metadata of an offset are too large"),
        ResponseError::InvalidCommitOffsetSize => ("table", "the group's offsets find no room"),
        ResponseError::InvalidGroupId => ("name", "the group's id is too long, or not valid"),
        ResponseError::InvalidRegularExpression => ("size", "a pattern is too large, or not valid"),
        ResponseError::InvalidRequest if is_of_member => {
            ("size", "a name or a list of the member is too large, or not valid")
        }
        // A produce gets this code only from the broker and from the coordinator, which log more.
        ResponseError::PolicyViolation if key != ApiKey::Produce => {
            ("policy", "a limit of topics, groups or partitions is reached, or a setting forbids it")
        }
        _ => return None,
    })
}
