//! Puts messages into their lanes, in the thread that has committed them to the produce log. So they enter in the order
//! of their offsets, even if their producer has gone. Then it answers the producers of that commit.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use narad_core::{
    format::{Offset, RecordParts},
    internal::{CommitObserver, trace::is_traced},
};
use opentelemetry::trace::SpanContext;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tracing::Span;

use super::{Lanes, lane::Place, table::State};
use crate::{
    Staged,
    log::{commit_notes::NotedCommit, destination::Route},
    pace::{self, LANE_SHARE},
    spans,
};

/// One request, or those of a bundle.
#[derive(Debug)]
pub(crate) struct Requests {
    messages: Vec<Staged>,
    answers: SmallVec<[oneshot::Sender<Offset>; 1]>,
    /// Makes the requests count as in flight, even if their producers have gone. `None` beside a slow direct commit.
    room: Option<OwnedSemaphorePermit>,
    /// The spans of the traced requests, which wait for the commit.
    spans: Vec<Span>,
    /// The places in `messages` of the sampled requests, in order.
    traces: Vec<(Range<usize>, SpanContext)>,
    /// The note of a slow direct commit of the same message.
    noted: Option<Arc<NotedCommit>>,
}

impl Requests {
    /// Also returns a receiver for the first offset of the bundle. If it gets none, await the commit to learn its
    /// outcome.
    pub(crate) fn one(
        messages: Vec<Staged>,
        room: Option<OwnedSemaphorePermit>,
        noted: Option<Arc<NotedCommit>>,
    ) -> (Self, oneshot::Receiver<Offset>) {
        let (answer, answered) = oneshot::channel();
        let spans = is_traced().then(Span::current).into_iter().collect();
        let traces = spans::current().map(|trace| (0..messages.len(), trace)).into_iter().collect();
        (Self { messages, answers: [answer].into(), room, spans, traces, noted }, answered)
    }

    pub(super) fn count(&self) -> usize {
        self.answers.len()
    }

    /// Returns false if the request needs an entry of its own, because a slow direct commit needs its offset.
    pub(super) fn may_join(&self) -> bool {
        self.room.is_some()
    }

    pub(super) fn reserve(&mut self, requests: usize) {
        self.answers.reserve_exact(requests);
        self.messages.reserve_exact(requests);
    }

    pub(super) fn add(&mut self, other: Self) {
        let before = self.messages.len();
        self.traces
            .extend(other.traces.into_iter().map(|(at, trace)| (before + at.start..before + at.end, trace)));
        self.spans.extend(other.spans);
        self.answers.extend(other.answers);
        self.messages.extend(other.messages);
        if let (Some(room), Some(more)) = (&mut self.room, other.room) {
            room.merge(more);
        }
    }

    /// Returns the messages in order, in parts that have one trace or none.
    fn by_trace(&self) -> impl Iterator<Item = (&[Staged], Option<&SpanContext>)> {
        let part = |at: Range<usize>| self.messages.get(at).unwrap_or_default();
        let rest = self.traces.last().map_or(0, |(at, _)| at.end)..self.messages.len();
        let mut end = 0;
        let parts = self.traces.iter().flat_map(move |(at, trace)| {
            let untraced = std::mem::replace(&mut end, at.end)..at.start;
            [(part(untraced), None), (part(at.clone()), Some(trace))]
        });
        parts.chain([(part(rest), None)])
    }
}

/// The messages of one bundle, while the produce log commits them.
#[derive(Debug)]
pub(super) struct Entry {
    lanes: Arc<Lanes>,
    requests: Mutex<Option<Requests>>,
    callers: usize,
    spans: Vec<Span>,
    noted: Option<Arc<NotedCommit>>,
}

impl Entry {
    pub(super) fn new(lanes: Arc<Lanes>, mut requests: Requests) -> Arc<Self> {
        let (callers, noted) = (requests.count(), requests.noted.take());
        let spans = std::mem::take(&mut requests.spans);
        Arc::new(Self { lanes, requests: Mutex::new(Some(requests)), callers, spans, noted })
    }

    fn enter(&self, state: &mut State, requests: &Requests) {
        let mut last_topic = None;
        let runs = requests
            .by_trace()
            .flat_map(|(part, trace)| part.chunk_by(Staged::goes_with).map(move |run| (run, trace)));
        for (run, trace) in runs {
            let Some(route) = run.first().map(Route::of) else { continue };
            if last_topic.replace(route.id) != Some(route.id) {
                state.arrivals.note_topic(route.id);
            }
            let first = state.entered;
            let places = (0..).map(|n| first.saturating_add(n)).zip(run);
            let messages =
                places.map(|(offset, one)| (Place { offset, pinned: one.pinned }, Some(one.parts())));
            self.lanes.enter(state, route, messages, trace);
            state.entered = first.saturating_add(run.len() as u64);
        }
    }
}

impl CommitObserver for Entry {
    fn callers(&self) -> usize {
        self.callers
    }

    fn spans(&self) -> Option<&[Span]> {
        Some(&self.spans)
    }

    fn begins(&self, start: Offset) {
        self.noted.iter().for_each(|noted| noted.set_origin(Some(start)));
    }

    fn failed(&self) {
        self.noted.iter().for_each(|noted| noted.set_origin(None));
    }

    fn committed(&self, offsets: Range<Offset>) {
        let Some(requests) = self.requests.lock().take() else { return };
        let (lanes, end) = (&self.lanes, self.lanes.produce_log.high_watermark());
        let mut state = lanes.state.lock();
        state.arrivals.note(offsets.clone(), self.callers, end, lanes.runtime.clock().monotonic());
        if state.entered == offsets.start && !state.held.fills(1, &lanes.options) {
            lanes.log_up_to(&mut state, offsets.end);
            self.enter(&mut state, &requests);
        } else {
            for run in requests.messages.chunk_by(Staged::goes_with) {
                if let Some(first) = run.first() {
                    state.unentered.add(first.id, first.partition, run.len());
                }
            }
            lanes.catch_up_to(&mut state, offsets.end);
        }
        state.answers.push((requests, offsets.start));
        if offsets.end == end {
            if state.held.hurries_all(&lanes.options) {
                state.hurry();
            }
            let answers = std::mem::take(&mut state.answers);
            drop(state);
            lanes.answer(answers);
        }
    }
}

impl Lanes {
    /// Answers the producers of one commit. One task wakes them all: each wake from this thread would cost a change of
    /// threads.
    fn answer(&self, answers: Vec<(Requests, Offset)>) {
        let count: usize = answers.iter().map(|(requests, _)| requests.count()).sum();
        self.crowd.store(pace::crowd_after(self.crowd.load(Ordering::Relaxed), count), Ordering::Relaxed);
        let answer = || {
            for (Requests { messages, room, answers, .. }, first) in answers {
                drop((messages, room));
                // A producer may have gone.
                answers.into_iter().for_each(|answer| _ = answer.send(first));
            }
        };
        if count == 1 { answer() } else { drop(self.tokio.spawn(async { answer() })) }
    }

    /// Appends messages to a lane, and sees to it that the lane has a driver.
    pub(super) fn enter<'a>(
        self: &Arc<Self>,
        state: &mut State,
        route: Route,
        messages: impl IntoIterator<Item = (Place, Option<RecordParts<'a>>)>,
        trace: Option<&SpanContext>,
    ) {
        let (options, fails) = (&*self.options, state.failing.of(&route).is_some());
        let mut last = None;
        let needs_driver = state.with_lane(&route, |lane| {
            for (place, content) in messages {
                let has_room = !fails && !lane.held().fills(LANE_SHARE, options);
                lane.push(place, content.filter(|_| has_room), trace, options);
                last = Some(place.offset);
            }
            if lane.has_full_load(options) {
                lane.wake.notify_waiters();
            }
            if lane.held().hurries_lane(options) {
                lane.hurried.notify_waiters();
            }
            (!std::mem::replace(&mut lane.has_driver, true)).then(|| Arc::clone(&lane.wake))
        });
        if let Some(offset) = last {
            state.repeats.note(&route, offset);
        }
        if let Some(wake) = needs_driver {
            self.spawn(state, Arc::clone(self).drive(route, wake));
        }
    }
}
