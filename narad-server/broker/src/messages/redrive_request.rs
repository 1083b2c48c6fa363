//! Says which dead letters a redrive moves.

use narad_core::format::{Headers, Offset};

use super::dead_letters::{DEAD_GROUP, DEAD_REASON, DEAD_TOPIC};
use crate::{BrokerError, topics::check_group_name};

/// Which dead letters a [redrive](crate::Consumer::redrive) moves, and where to.
#[derive(Debug, Clone)]
pub struct Redrive {
    /// Another topic for all of them. `None` moves each back to its origin.
    pub to: Option<String>,
    /// The most messages to move.
    pub max: usize,
    /// Moves only messages below the offset that this has for their partition. Pass the same ends to each call of a
    /// series. It then ends even if the messages die again.
    pub before: Option<Vec<Offset>>,
    /// Where to go on in each partition: the `next` of the last [step](crate::Consumer::redrive_step) of the series.
    pub from: Vec<Offset>,
    /// Moves only messages that died in this group. The empty name stands for the default group.
    pub group: Option<String>,
    /// Moves only messages whose reason contains this text.
    pub reason: Option<String>,
    /// For a protocol whose messages expire. A message that was committed and due before this time, in Unix milliseconds,
    /// is acked without a copy, and is not counted.
    pub since_ms: Option<i64>,
}

/// What one step of a series has done.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redriven {
    /// How many messages it has moved.
    pub moved: usize,
    /// Where the next step can begin in each partition, so that it need not read again what was not chosen. Empty if the
    /// request chooses all messages.
    pub next: Vec<Offset>,
    /// Why chosen messages have stayed, as text for people: one cause for each destination, and at most 10. A later step
    /// need not repeat them. Messages that are leased or not due have no entry.
    pub stayed: Vec<String>,
}

impl Redrive {
    /// Moves up to `max` messages back to their origins.
    pub const fn up_to(max: usize) -> Self {
        Self { to: None, max, before: None, from: Vec::new(), group: None, reason: None, since_ms: None }
    }

    /// Refuses a choice that no dead letter could match, or that chooses nothing.
    pub(super) fn check(&self) -> Result<(), BrokerError> {
        if self.reason.as_ref().is_some_and(String::is_empty) {
            return Err(BrokerError::invalid("reason", "empty; leave it out to move messages of any reason"));
        }
        self.group.as_deref().filter(|group| !group.is_empty()).map_or(Ok(()), check_group_name)
    }

    /// Returns true if this asks for only some of the messages.
    pub(super) fn is_selective(&self) -> bool {
        self.group.is_some() || self.reason.is_some()
    }

    /// Returns true if a message with these headers has the group and the reason that this asks for.
    pub(super) fn selects(&self, headers: &Headers) -> bool {
        let text = |name| headers.get(name).and_then(|value| str::from_utf8(value).ok());
        // A message that never died has no group, not the default one.
        let died_in = text(DEAD_TOPIC).map(|_| text(DEAD_GROUP).unwrap_or_default());
        let has_reason = |part| text(DEAD_REASON).is_some_and(|reason| reason.contains(part));
        self.group.as_deref().is_none_or(|group| died_in == Some(group))
            && self.reason.as_deref().is_none_or(has_reason)
    }
}
