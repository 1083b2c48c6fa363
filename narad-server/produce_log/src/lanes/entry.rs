//! Puts messages into their lanes, in the thread that has committed them to the produce log. So they enter in the order
//! of their offsets, even if their producer has gone. Then it answers the producers of that commit.

use std::{ops::Range, sync::Arc};

use narad_core::{
    format::{Offset, RecordParts},
    log::CommitObserver,
};
use opentelemetry::trace::SpanContext;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{
    Lanes,
    lane::{LANE_SHARE, Place},
    table::State,
};
use crate::{
    Staged,
    log::{commit_notes::NotedCommit, destination::Route},
    spans,
};

/// The messages of one request, while the produce log commits them.
#[derive(Debug)]
pub(crate) struct Entry {
    lanes: Arc<Lanes>,
    request: Mutex<Option<Request>>,
    trace: Option<SpanContext>,
    /// The note of a slow direct commit of the same message.
    noted: Option<Arc<NotedCommit>>,
}

/// A request that is not answered yet.
#[derive(Debug)]
pub(super) struct Request {
    messages: Vec<Staged>,
    /// Makes the request count as in flight, even if its producer has gone.
    room: Option<OwnedSemaphorePermit>,
    answer: oneshot::Sender<Offset>,
}

impl Entry {
    /// Creates an entry, and a receiver for the offset of its first message. If the receiver gets no offset, await the
    /// commit to learn its outcome.
    pub(crate) fn new(
        lanes: Arc<Lanes>,
        messages: Vec<Staged>,
        room: Option<OwnedSemaphorePermit>,
        noted: Option<Arc<NotedCommit>>,
    ) -> (Arc<Self>, oneshot::Receiver<Offset>) {
        let (answer, answered) = oneshot::channel();
        let request = Mutex::new(Some(Request { messages, room, answer }));
        (Arc::new(Self { lanes, request, trace: spans::current(), noted }), answered)
    }

    fn enter(&self, state: &mut State, messages: &[Staged]) {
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
            self.lanes.enter(state, route, messages, self.trace.as_ref());
            state.entered = first.saturating_add(run.len() as u64);
        }
    }
}

impl CommitObserver for Entry {
    fn begins(&self, start: Offset) {
        self.noted.iter().for_each(|noted| noted.set_origin(Some(start)));
    }

    fn failed(&self) {
        self.noted.iter().for_each(|noted| noted.set_origin(None));
    }

    fn committed(&self, offsets: Range<Offset>) {
        let Some(request) = self.request.lock().take() else { return };
        let (lanes, end) = (&self.lanes, self.lanes.produce_log.high_watermark());
        let mut state = lanes.state.lock();
        state.arrivals.note(offsets.clone(), end, &**lanes.runtime.clock());
        if state.entered == offsets.start && !state.held.fills(1, &lanes.options) {
            lanes.log_up_to(&mut state, offsets.end);
            self.enter(&mut state, &request.messages);
        } else {
            lanes.catch_up_to(&mut state, offsets.end);
        }
        state.answers.push((request, offsets.start));
        if offsets.end == end {
            // The other half of the memory is for what arrives until the commits begin.
            if state.held.fills(2, &lanes.options) {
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
    fn answer(&self, answers: Vec<(Request, Offset)>) {
        let is_alone = answers.len() == 1;
        let answer = || {
            for (Request { messages, room, answer }, first) in answers {
                drop((messages, room));
                // The producer may have gone.
                _ = answer.send(first);
            }
        };
        if is_alone { answer() } else { drop(self.tokio.spawn(async { answer() })) }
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
        let needs_driver = state.with_lane(&route, |lane| {
            for (place, content) in messages {
                let has_room = !fails && !lane.held().fills(LANE_SHARE, options);
                lane.push(place, content.filter(|_| has_room), trace, options);
            }
            if lane.has_full_load(options) {
                lane.wake.notify_waiters();
            }
            if lane.has_enough(options) {
                lane.hurried.notify_waiters();
            }
            (!std::mem::replace(&mut lane.has_driver, true)).then(|| Arc::clone(&lane.wake))
        });
        if let Some(wake) = needs_driver {
            self.spawn(state, Arc::clone(self).drive(route, wake));
        }
    }
}
