//! Lets a lane gather for longer while no reader waits for it. The produce log has its messages, so they are safe. The
//! number of fsyncs then follows the bytes, and not the number of partitions.

use tokio::time::timeout;

use super::{Lanes, table::State};
use crate::log::destination::Route;

impl Lanes {
    /// Waits as long as the topic allows, or until [`hurry`](Self::hurry).
    pub(super) async fn take_time(&self, route: &Route) {
        let hurried = self.hurried.notified();
        let leisure = self.partitions.leisure(&route.topic, route.id);
        let may_wait = |state: &State| state.has_passed(route, state.hurried_to);
        if !leisure.is_zero() && may_wait(&self.state.lock()) {
            _ = timeout(leisure, hurried).await;
        }
    }

    /// Ends the leisure of all messages that the produce log has now.
    pub(super) fn hurry(&self, state: &mut State) {
        if std::mem::replace(&mut state.hurried_to, state.logged) < state.logged {
            self.hurried.notify_waiters();
        }
    }
}
