//! The metrics and tracing spans of a log. Nothing here affects behaviour.
//!
//! Spans have level DEBUG and their events TRACE. While they are disabled, each costs one read of a static.

use std::time::Duration;

use tracing::{Span, field::Empty, span::Id};

use super::{
    Inner, Swept,
    group_commit::QueuedCommit,
    recover::Survey,
    writer::{Failure, WriteContext, Writer},
};
use crate::{error::Result, identity::LogIdentity, metrics::LogMetrics};

/// The maximum number of caller spans that a group commit's span links to.
const LINKS: usize = 64;

/// The span of an open.
pub(super) fn open_span(log: &LogIdentity) -> Span {
    tracing::debug_span!(
        "log.open",
        %log,
        bytes_scanned = Empty,
        bytes_truncated = Empty,
        gaps = Empty,
    )
}

/// Records in the current span how many records the commit carries.
pub(super) fn record_batch_size(records: usize) {
    Span::current().record("records", records);
}

/// The findings of recovery, reported once the open has succeeded.
pub(super) struct Recovering {
    scanned: u64,
    cut: u64,
    gaps: u64,
}

impl Recovering {
    pub(super) fn of(survey: &Survey) -> Self {
        let (scanned, cut) = survey.active.as_ref().map_or((0, 0), |active| {
            (active.segment.len, if active.is_damaged { 0 } else { active.torn_bytes() })
        });
        Self { scanned, cut, gaps: survey.damages }
    }

    pub(super) fn report(self, metrics: &LogMetrics, span: &Span) {
        span.record("bytes_scanned", self.scanned).record("bytes_truncated", self.cut);
        span.record("gaps", self.gaps);
        metrics.opened(self.scanned, self.cut, self.gaps);
    }
}

impl Inner {
    /// Creates the span of a commit. With a single caller, it is a child of that caller's span. With several, it has no
    /// parent and links to each caller.
    pub(super) fn commit_span(&self, members: &[QueuedCommit]) -> Span {
        let parent: Option<Id> = match members {
            [only] => only.span.id(),
            _ => None,
        };
        let span = tracing::debug_span!(
            parent: parent,
            "log.commit",
            log = %self.options.identity,
            codec = self.codecs().writing.name(),
            batches = members.len(),
            records = Empty,
            bytes = Empty,
        );
        if members.len() > 1 && !span.is_disabled() {
            for member in members.iter().take(LINKS) {
                span.follows_from(&member.span);
            }
        }
        span
    }

    /// Creates the span of a sweep's file operations, or a disabled one if the sweep deletes nothing.
    pub(super) fn sweep_span(&self, swept: Option<&Swept>) -> Span {
        match swept.filter(|swept| swept.segments > 0) {
            Some(Swept { segments, bytes, records }) => {
                tracing::debug_span!("log.sweep", log = %self.options.identity, segments, bytes, records)
            }
            None => Span::none(),
        }
    }

    /// Writes frames that are encoded and not yet written, and counts them.
    pub(super) fn write(&self, writer: &mut Writer, context: WriteContext<'_>) -> Result<(), Failure> {
        let bytes = writer.waiting_bytes();
        if bytes == 0 {
            return Ok(());
        }
        let since = self.now();
        writer.anchor(context.disk)?;
        let written = writer.write(context);
        self.metrics.flushed(self.now().saturating_sub(since), bytes - writer.waiting_bytes().min(bytes));
        Span::current().record("bytes", bytes);
        tracing::trace!("write");
        written.map_err(Failure::Clean)
    }

    /// Counts an fsync, including a failed one.
    pub(super) fn count_sync(&self, took: Duration) {
        self.metrics.synced(took);
        tracing::trace!("fsync");
    }

    fn now(&self) -> Duration {
        self.runtime.clock().monotonic()
    }
}
