//! Brings messages into their lanes that could not enter from memory: those of an earlier process, and those that came
//! while the memory of all lanes was full. Later messages come this way too, until it has reached the end of the log.

use std::sync::Arc;

use narad_core::format::Offset;
use tokio::time::sleep;

use super::{
    Lanes, Waiting,
    reload::{Logged, lose},
    table::State,
};

impl Lanes {
    /// Notes that the messages up to `end` have to be read from the produce log.
    pub(super) fn catch_up_to(self: &Arc<Self>, state: &mut State, end: Offset) {
        if state.entered == state.logged && state.logged < end {
            self.spawn(state, Arc::clone(self).catch_up());
        }
        self.log_up_to(state, end);
    }

    async fn catch_up(self: Arc<Self>) {
        loop {
            let has_room = |state: &State| state.held.records == 0 || !state.held.fills(1, &self.options);
            let unread = self.until(|state| has_room(state).then_some(state.entered..state.logged)).await;
            match self.read(unread.clone()).await {
                Ok((messages, next)) => {
                    lose(unread.start..next, next.since(unread.start) - messages.len() as u64);
                    if self.enter_read(&messages, next) {
                        return;
                    }
                }
                Err(error) => {
                    if !std::mem::replace(&mut self.state.lock().is_unreadable, true) {
                        tracing::error!(%error, from = %unread.start, "the produce log cannot be read; trying again");
                    }
                    self.announce();
                    sleep(self.options.retry).await;
                }
            }
        }
    }

    /// Enters the messages that were read up to `next`. Returns true if that is the end of the produce log.
    fn enter_read(self: &Arc<Self>, messages: &[Logged], next: Offset) -> bool {
        let state = &mut *self.state.lock();
        let mut done = next.since(state.entered);
        for Logged { route, place, message, encrypted } in messages {
            if !self.was_committed(place.offset) {
                self.enter(state, route.clone(), [(*place, (!encrypted).then(|| message.parts()))], None);
                state.unentered.remove_one(route.id, route.partition);
                done -= 1;
            }
        }
        (state.entered, state.is_unreadable) = (next, false);
        if next == state.logged {
            // Lost messages were counted too.
            state.unentered = Waiting::default();
        }
        self.finish(done);
        next == state.logged
    }
}
