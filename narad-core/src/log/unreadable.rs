//! Reports the records that a read cannot return. Every way of reading passes here, so no caller can hide a loss.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use super::Inner;
use crate::{error::Error, format::Offset};

/// The shortest time between two lines about one log.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How many ranges are remembered. A range that was forgotten is counted again.
const MOST_KNOWN: usize = 1024;

/// What was reported since the log was opened.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// A range is known by its end, because a read can begin anywhere in it.
    ends: BTreeSet<Offset>,
    logged_at: Option<Duration>,
}

impl Inner {
    /// Notes that the offsets in `lost` cannot be read. Counts and logs that, unless an earlier read has found them.
    /// Touches no file.
    pub(super) fn report_unreadable(&self, lost: Range<Offset>, error: &Error) {
        self.note_lost(lost.clone());
        let now = self.runtime.clock().monotonic();
        let mut reported = self.reported.lock();
        if !reported.ends.insert(lost.end) {
            return;
        }
        if reported.ends.len() > MOST_KNOWN {
            reported.ends.pop_first();
        }
        let is_due = reported.logged_at.is_none_or(|at| now.saturating_sub(at) >= LOG_INTERVAL);
        if is_due {
            reported.logged_at = Some(now);
        }
        drop(reported);
        self.runtime.metrics().error("reader", "damage");
        if is_due {
            tracing::error!(log = %self.options.identity, from = %lost.start, next = %lost.end, %error, "a read has met unreadable records");
        }
    }
}
