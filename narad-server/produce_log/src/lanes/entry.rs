//! Puts messages into their lanes.

use std::{ops::Range, sync::Arc};

use narad_core::format::{Offset, RecordParts};
use opentelemetry::trace::SpanContext;

use super::{
    Lanes,
    lane::{LANE_SHARE, Place},
    table::State,
};
use crate::{Staged, log::destination::Route};

impl Lanes {
    /// Enters the requests that the produce log has just committed at `offsets`: the messages of each, and its trace.
    /// Those that find no room are read from the log later.
    pub(crate) fn enter_committed<'a>(
        self: &Arc<Self>,
        offsets: Range<Offset>,
        requests: impl Iterator<Item = (&'a [Staged], Option<&'a SpanContext>)>,
    ) {
        let state = &mut *self.state.lock();
        state.arrivals.note(offsets.end.since(offsets.start), self.runtime.clock().monotonic());
        if state.entered == offsets.start {
            for (messages, trace) in requests {
                if state.held.fills(1, &self.options) {
                    break;
                }
                self.enter_next(state, messages, trace);
            }
            self.log_up_to(state, state.entered);
        }
        self.catch_up_to(state, offsets.end);
        // The other half of the memory is for what arrives until the commits begin.
        if state.held.fills(2, &self.options) {
            state.hurry();
        }
    }

    /// Enters the messages that lie at `state.entered` in the produce log.
    fn enter_next(self: &Arc<Self>, state: &mut State, messages: &[Staged], trace: Option<&SpanContext>) {
        for run in messages.chunk_by(Staged::goes_with) {
            let Some(route) = run.first().map(Route::of) else { continue };
            let first = state.entered;
            let places = (0..).map(|n| first.saturating_add(n)).zip(run);
            let messages =
                places.map(|(offset, one)| (Place { offset, pinned: one.pinned }, Some(one.parts())));
            self.enter(state, route, messages, trace);
            state.entered = first.saturating_add(run.len() as u64);
        }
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
