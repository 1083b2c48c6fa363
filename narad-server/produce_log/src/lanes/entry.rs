//! Puts messages into their lanes, in the thread that has committed them to the produce log. So they enter in the order
//! of their offsets, even if their producer has gone. Then it answers the producers of that commit.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use narad_core::{
    format::{Offset, RecordParts},
    log::CommitObserver,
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
    trace: Option<SpanContext>,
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
        (Self { messages, answers: [answer].into(), room, trace: spans::current(), noted }, answered)
    }

    pub(super) fn count(&self) -> usize {
        self.answers.len()
    }

    /// Returns false if the request needs an entry of its own: for its span, or because a slow direct commit needs its
    /// offset.
    pub(super) fn may_join(&self) -> bool {
        self.room.is_some() && self.trace.is_none() && Span::current().is_disabled()
    }

    pub(super) fn reserve(&mut self, requests: usize) {
        self.answers.reserve_exact(requests);
        self.messages.reserve_exact(requests);
    }

    pub(super) fn add(&mut self, other: Self) {
        self.answers.extend(other.answers);
        self.messages.extend(other.messages);
        if let (Some(room), Some(more)) = (&mut self.room, other.room) {
            room.merge(more);
        }
    }
}

/// The messages of one bundle, while the produce log commits them.
#[derive(Debug)]
pub(super) struct Entry {
    lanes: Arc<Lanes>,
    requests: Mutex<Option<Requests>>,
    callers: usize,
    noted: Option<Arc<NotedCommit>>,
}

impl Entry {
    pub(super) fn new(lanes: Arc<Lanes>, mut requests: Requests) -> Arc<Self> {
        let (callers, noted) = (requests.count(), requests.noted.take());
        Arc::new(Self { lanes, requests: Mutex::new(Some(requests)), callers, noted })
    }

    fn enter(&self, state: &mut State, Requests { messages, trace, .. }: &Requests) {
        let mut last_topic = None;
        for run in messages.chunk_by(Staged::goes_with) {
            let Some(route) = run.first().map(Route::of) else { continue };
            if last_topic.replace(route.id) != Some(route.id) {
                state.arrivals.note_topic(route.id);
            }
            let first = state.entered;
            let places = (0..).map(|n| first.saturating_add(n)).zip(run);
            let messages =
                places.map(|(offset, one)| (Place { offset, pinned: one.pinned }, Some(one.parts())));
            self.lanes.enter(state, route, messages, trace.as_ref());
            state.entered = first.saturating_add(run.len() as u64);
        }
    }
}

impl CommitObserver for Entry {
    fn callers(&self) -> usize {
        self.callers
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
