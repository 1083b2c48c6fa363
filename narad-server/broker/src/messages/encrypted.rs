//! Refuses to copy an encrypted message to a topic that would store it in clear.

use narad_core::format::Record;

use super::dead_letters::DEAD_TOPIC;
use crate::{BrokerError, topics::TopicEntry};

/// Fails if only `from` encrypts. `setting` is what has chosen `to`.
pub(super) fn check_stays_encrypted(
    from: &TopicEntry,
    to: &TopicEntry,
    setting: &'static str,
) -> Result<(), BrokerError> {
    if from.hosted.is_encrypted() == Some(false) || to.hosted.is_encrypted() != Some(false) {
        return Ok(());
    }
    let reason = format!(
        "topic {} would store the encrypted messages of topic {} in clear: give it a codec that encrypts, such as aead",
        to.topic.name, from.topic.name
    );
    Err(BrokerError::invalid(setting, reason))
}

/// Like [`check_stays_encrypted`], for a redrive. A dead letter may go back to where it came from, but not to a later topic of
/// that name.
pub(super) fn check_redrive(from: &TopicEntry, to: &TopicEntry, letter: &Record) -> Result<(), BrokerError> {
    let goes_back = letter.headers.get(DEAD_TOPIC) == Some(to.topic.name.as_bytes())
        && to.topic.created_at_ms <= letter.committed_at_ms;
    if goes_back { Ok(()) } else { check_stays_encrypted(from, to, "to") }
}
