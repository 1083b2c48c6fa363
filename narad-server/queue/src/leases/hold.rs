//! Keeps retention from deleting a message before it is due.
//!
//! The messages are found by reading what is about to be deleted, as far as it is not settled. So this needs no
//! consumer, and nothing on disk.

use std::time::Duration;

use narad_core::{Error, format::Offset, log::Log, store::Expired, units::duration::millis};

use super::{Queues, due::Due, shared::Shared};

/// How long an unsettled message is kept after it is due, so that consumers can get it.
pub const KEPT_AFTER_DUE: Duration = Duration::from_secs(3600);
const READ_RECORDS: usize = 4096;
const READ_BYTES: usize = 4 << 20;

/// How far a partition was searched. No record below `offset` has to be kept.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Searched {
    offset: Offset,
    found: Found,
}

/// What the search found at its offset.
#[derive(Debug, Clone, Copy, Default)]
enum Found {
    #[default]
    Nothing,
    Delayed(Due),
    /// The record could not be read, from this time on.
    Failure(Due),
}

impl Queues {
    /// Returns the first message among `expired` that is not settled, and is not due or has been due for less than
    /// [`KEPT_AFTER_DUE`]. Messages that cannot be read now are held for that time as well. Blocking.
    pub fn hold(&self, expired: &Expired<'_>) -> Option<Offset> {
        let (shared, key) = (&self.shared, (expired.incarnation, expired.partition));
        let (start, end) = (expired.segments.first()?.start, expired.segments.last()?.end);
        let unsettled = expired.frontier.map_or(start, |frontier| frontier.saturating_add(1).max(start));
        let before = shared.searched.lock().get(&key).copied().filter(|before| before.offset >= unsettled);
        let mut searched = before.unwrap_or(Searched { offset: unsettled, found: Found::Nothing });
        if let Some(log) = expired.log {
            while searched.offset < end && !matches!(searched.found, Found::Delayed(due) if shared.keeps(due))
            {
                match (shared.search(log, searched.offset, end), searched.found) {
                    (Ok(next), _) => searched = next,
                    (Err(_), Found::Failure(since)) if shared.keeps(since) => break,
                    (Err(_), Found::Failure(_)) => searched = Searched { offset: end, found: Found::Nothing },
                    (Err(error), _) => {
                        tracing::warn!(topic = expired.topic, partition = %expired.partition, %error,
                            "expired messages cannot be read; they are kept for an hour, in case they are not due");
                        searched.found = Found::Failure(Due::Steady(shared.clocks().steady));
                    }
                }
            }
            shared.searched.lock().insert(key, searched);
        }
        match searched.found {
            Found::Delayed(due) => shared.keeps(due).then_some(searched.offset),
            Found::Failure(_) => expired.log.map(|_| searched.offset),
            Found::Nothing => None,
        }
    }
}

impl Shared {
    fn keeps(&self, due: Due) -> bool {
        due.left(self.clocks()) > -millis(KEPT_AFTER_DUE)
    }

    /// Reads one batch of the records from `from` to `end`, up to the first one that has to be kept.
    fn search(&self, log: &Log, from: Offset, end: Offset) -> Result<Searched, Error> {
        let most = usize::try_from(end.since(from)).unwrap_or(usize::MAX).min(READ_RECORDS);
        let batch = log.read_batch(from, most, READ_BYTES)?;
        log.uncache(from..batch.next);
        let delayed = batch.records.iter().find_map(|record| {
            let due = self.due(&record.headers).filter(|&due| self.keeps(due))?;
            Some(Searched { offset: record.offset, found: Found::Delayed(due) })
        });
        Ok(delayed
            .unwrap_or(Searched { offset: batch.next.max(from.saturating_add(1)), found: Found::Nothing }))
    }
}
