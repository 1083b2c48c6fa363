//! Notifies waiting readers that a log may have records to deliver, without lost wake-ups.

use std::time::Duration;

use event_listener::{Event, EventListener, Listener};

use super::Inner;
use crate::plugin::{SilentWake, WakeNotifier, WakeReason};

/// A subscription to a log's next notification. Create it before the last check for data, so that none is missed.
#[derive(Debug)]
pub struct Subscription(pub(super) EventListener);

impl Subscription {
    /// Blocks this thread for at most `timeout`. Returns true if a notification arrived.
    pub fn wait(self, timeout: Duration) -> bool {
        self.0.wait_timeout(timeout).is_some()
    }

    /// Waits without blocking the executor.
    pub async fn changed(self) {
        self.0.await;
    }
}

impl Inner {
    /// Tells all subscribers and the notifier that records may be deliverable. Must be called without any lock of the
    /// log.
    pub(super) fn announce(&self, reason: WakeReason) {
        self.announced.notify(usize::MAX);
        if !self.is_silent {
            self.runtime.announce_at(
                &self.options.wake,
                &self.options.identity,
                reason,
                self.high_watermark(),
            );
        }
    }
}

/// Creates the event that subscribers wait for. Allocates its memory now; otherwise the first notification would do it,
/// even without subscribers.
pub(super) fn announcements() -> Event {
    let event = Event::new();
    event.notify(0);
    event
}

/// Returns true if the notifier is the default one, which does nothing and need not be called.
pub(super) fn is_silent(notifier: &dyn WakeNotifier) -> bool {
    let notifier: &dyn std::any::Any = notifier;
    notifier.is::<SilentWake>()
}
