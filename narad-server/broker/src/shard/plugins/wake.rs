//! Forwards the logs' notifications. The queues and the fan-out get them at once. The configured notifier gets them on
//! an engine thread, so that a slow notifier blocks nothing.

use std::{any::Any, sync::Arc};

use narad_core::{
    format::Offset,
    identity::LogIdentity,
    plugin::{SilentWake, WakeNotifier, WakeReason},
    runtime::Runtime,
};

/// Notifies the broker's own parts first, then the notifier of the configuration.
#[derive(Debug)]
pub(crate) struct WakeRelay {
    own: [Arc<dyn WakeNotifier>; 2],
    configured: Option<(Runtime, Arc<dyn WakeNotifier>)>,
}

impl WakeRelay {
    /// The notifiers in `own` must be prompt.
    pub(crate) fn new(
        own: [Arc<dyn WakeNotifier>; 2],
        runtime: &Runtime,
        configured: Arc<dyn WakeNotifier>,
    ) -> Self {
        let is_silent = {
            let configured: &dyn Any = &*configured;
            configured.is::<SilentWake>()
        };
        let configured = (!is_silent).then(|| (runtime.clone(), runtime.metrics().timed_wake(configured)));
        Self { own, configured }
    }
}

impl WakeNotifier for WakeRelay {
    fn name(&self) -> &str {
        "broker"
    }

    fn wake(&self, log: &LogIdentity, reason: WakeReason) {
        self.own.iter().for_each(|notifier| notifier.wake(log, reason));
        if let Some((runtime, configured)) = &self.configured {
            runtime.announce(configured, log, reason);
        }
    }

    fn wake_at(&self, log: &LogIdentity, reason: WakeReason, high_watermark: Offset) {
        self.own.iter().for_each(|notifier| notifier.wake(log, reason));
        if let Some((runtime, configured)) = &self.configured {
            runtime.announce_at(configured, log, reason, high_watermark);
        }
    }

    fn is_prompt(&self) -> bool {
        self.own.iter().all(|notifier| notifier.is_prompt())
    }
}
