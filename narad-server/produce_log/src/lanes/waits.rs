//! Links the trace of a request that waits for a lane to the commits of that lane. Nothing here affects behaviour.

use narad_core::{
    identity::{Incarnation, PartitionId},
    internal::trace::step,
};
use parking_lot::Mutex;
use tracing::Span;

use crate::log::destination::Route;

/// The running commits and waits that have a span.
#[derive(Debug, Default)]
pub(super) struct Waits(Mutex<Lists>);

#[derive(Debug, Default)]
struct Lists {
    commits: Vec<(Lane, Span)>,
    waits: Vec<(Lane, Span)>,
}

/// One lane, or all lanes where a field is `None`.
#[derive(Debug, Clone, Copy)]
struct Lane {
    topic: Option<Incarnation>,
    partition: Option<PartitionId>,
}

impl Lane {
    fn includes(self, other: Self) -> bool {
        self.topic.is_none_or(|_| self.topic == other.topic)
            && self.partition.is_none_or(|_| self.partition == other.partition)
    }
}

/// Keeps a span in its list until it is dropped.
pub(super) struct Listed<'a> {
    waits: &'a Waits,
    span: Span,
}

impl Waits {
    /// Notes that a lane's commit runs in `span`.
    pub(super) fn commit(&self, route: &Route, span: Span) -> Listed<'_> {
        if !span.is_disabled() {
            let lane = Lane { topic: Some(route.id), partition: Some(route.partition) };
            let mut lists = self.0.lock();
            for (_, wait) in lists.waits.iter().filter(|(awaited, _)| awaited.includes(lane)) {
                wait.follows_from(&span);
            }
            lists.commits.push((lane, span.clone()));
        }
        Listed { waits: self, span }
    }

    /// Begins the step in which a request waits for the lanes of a topic, or for one of them.
    pub(super) fn wait(&self, topic: Option<Incarnation>, partition: Option<PartitionId>) -> Listed<'_> {
        let span = step("partition.wait");
        if !span.is_disabled() {
            let awaited = Lane { topic, partition };
            let mut lists = self.0.lock();
            for (_, commit) in lists.commits.iter().filter(|(lane, _)| awaited.includes(*lane)) {
                span.follows_from(commit);
            }
            lists.waits.push((awaited, span.clone()));
        }
        Listed { waits: self, span }
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        if !self.span.is_disabled() {
            let Lists { commits, waits } = &mut *self.waits.0.lock();
            for list in [commits, waits] {
                list.retain(|(_, span)| span.id() != self.span.id());
            }
        }
    }
}
