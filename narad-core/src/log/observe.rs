//! The metrics and tracing spans of a log. Nothing here affects behaviour.
//!
//! Spans have level DEBUG, and their events and steps TRACE. While they are disabled, each costs one read of a static.

use std::time::Duration;

use tracing::{Span, field::Empty};

use super::{
    Inner, Swept,
    parts::Queued,
    recover::Survey,
    writer::{Failure, WriteContext, Writer},
};
use crate::{
    error::Result,
    identity::LogIdentity,
    metrics::{LogMetrics, Recovered},
    trace::{QUICK, int, step},
};

/// The maximum number of caller spans that a group commit's span links to.
const LINKS: usize = 64;
/// Callers that had to wait for an earlier commit link to it if it took at least this long.
const NOTICEABLE: Duration = Duration::from_millis(2);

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
    Span::current().record("records", int(records));
}

/// Returns the findings of recovery, before the open acts on them.
pub(super) fn findings(survey: &Survey) -> Recovered {
    let (scanned_bytes, cut_bytes) = survey.active.as_ref().map_or((0, 0), |active| {
        (active.segment.len, if active.is_damaged { 0 } else { active.torn_bytes() })
    });
    Recovered { opens: 1, scanned_bytes, cut_bytes, gaps: survey.damages }
}

/// Reports the findings of an open that has succeeded.
pub(super) fn report_open(found: Recovered, metrics: &LogMetrics, span: &Span) {
    span.record("bytes_scanned", int(found.scanned_bytes)).record("bytes_truncated", int(found.cut_bytes));
    span.record("gaps", int(found.gaps));
    metrics.opened(found);
}

impl Inner {
    /// Creates the span of a commit, which begins with the time that it has `waited` for the sync policy.
    ///
    /// It is a child of the first traced caller's span, so the sampler keeps it. If it has several callers, it is linked
    /// with them in both directions.
    pub(super) fn commit_span(&self, members: &[Queued], waited: Duration) -> Span {
        let callers = members.iter().map(|member| &member.span).filter(|span| !span.is_disabled());
        let is_shared = callers.clone().nth(1).is_some();
        let parent = callers.clone().next().and_then(Span::id);
        let waited_ns = (waited >= QUICK).then(|| int(waited.as_nanos()));
        let span = tracing::debug_span!(
            parent: parent,
            "log.commit",
            log = %self.options.identity,
            codec = self.codecs().writing.name(),
            waited_ns,
            batches = int(members.len()),
            records = Empty,
            bytes = Empty,
        );
        if span.is_disabled() {
            return span;
        }
        if is_shared {
            for (index, caller) in callers.enumerate() {
                caller.follows_from(&span);
                if index < LINKS {
                    span.follows_from(caller);
                }
            }
        }
        if waited_ns.is_some() {
            let name = format_args!("sync.wait {}", self.options.sync.name());
            drop(tracing::trace_span!(parent: &span, "step", otel.name = name, waited_ns));
        }
        span
    }

    /// Links the callers that are queued to the commit that has held them up since `began`.
    pub(super) fn link_waiting(&self, commit: &Span, began: Duration) {
        if !commit.is_disabled() && self.now().saturating_sub(began) >= NOTICEABLE {
            self.group_commit.link_waiting(commit);
        }
    }

    /// Creates the span of a sweep's file operations, or a disabled one if the sweep deletes nothing.
    pub(super) fn sweep_span(&self, swept: Option<&Swept>) -> Span {
        match swept.filter(|swept| swept.segments > 0) {
            Some(Swept { segments, bytes, records }) => {
                tracing::debug_span!(
                    "log.sweep",
                    log = %self.options.identity,
                    segments = int(*segments),
                    bytes = int(*bytes),
                    records = int(*records),
                )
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
        let writing = step("write").entered();
        if writer.has_several_unsynced() && !writer.is_marked_unsynced {
            super::unsynced::mark(context.disk, &self.dir).map_err(Failure::Clean)?;
            writer.is_marked_unsynced = true;
        }
        writer.anchor(context.disk)?;
        let written = writer.write(context);
        drop(writing);
        self.metrics.flushed(self.now().saturating_sub(since), bytes - writer.waiting_bytes().min(bytes));
        Span::current().record("bytes", int(bytes));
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
