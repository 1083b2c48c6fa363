//! The notifier: remembers notifications, and leaves posting to its thread.

use std::{collections::BTreeSet, sync::Arc, thread};

use narad_core::{
    identity::LogIdentity,
    plugin::{PluginError, WakeNotifier, WakeReason},
};

use crate::{
    config::HttpWakeConfig,
    sender::{Settings, Shared},
};

/// Posts to a URL which partitions may have records to deliver. The documentation of the [crate](crate) describes the
/// body, and what happens without an answer.
///
/// Nothing is on disk. When the process ends, notifications that were not posted are lost.
#[derive(Debug)]
pub struct HttpWake {
    shared: Arc<Shared>,
    settings: Arc<Settings>,
    /// `None` means all topics.
    topics: Option<BTreeSet<String>>,
}

/// What a notifier has done since it was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpWakeCounts {
    /// Notifications that the receiver accepted.
    pub taken: u64,
    /// Posts that failed and were tried again.
    pub failed: u64,
    /// Notifications that the receiver refused for good.
    pub refused: u64,
}

impl HttpWake {
    /// Creates a notifier that sends `from` as its name. Its thread starts with the first notification.
    ///
    /// # Errors
    /// If the URL or another setting is invalid. It sends nothing, so it does not notice a missing receiver.
    pub fn new(from: impl Into<String>, config: HttpWakeConfig) -> Result<Self, PluginError> {
        let topics = config.topics.clone();
        let settings = Arc::new(config.settings(from.into())?);
        Ok(Self { shared: Arc::default(), settings, topics })
    }

    /// Returns what it has done so far.
    pub fn counts(&self) -> HttpWakeCounts {
        *self.shared.counts.lock()
    }

    fn start(&self) -> bool {
        let (shared, settings) = (Arc::clone(&self.shared), Arc::clone(&self.settings));
        let spawned =
            thread::Builder::new().name("narad-wake-http".to_owned()).spawn(move || shared.run(&settings));
        if let Err(error) = &spawned {
            tracing::warn!(%error, "no thread for notifications; trying again with the next");
        }
        spawned.is_ok()
    }
}

impl WakeNotifier for HttpWake {
    fn name(&self) -> &str {
        "http"
    }

    fn wake(&self, log: &LogIdentity, reason: WakeReason) {
        let has_records = matches!(reason, WakeReason::Committed | WakeReason::Requested);
        if !has_records || self.topics.as_ref().is_some_and(|topics| !topics.contains(&*log.name)) {
            return;
        }
        self.shared.change(|state| {
            state.pending.add(log, self.settings.max_pending);
            if !state.started {
                state.started = self.start();
            }
        });
    }

    /// `wake` takes only a short lock. The posting thread holds it just long enough to swap two pointers.
    fn is_prompt(&self) -> bool {
        true
    }
}

impl Drop for HttpWake {
    fn drop(&mut self) {
        self.shared.stop();
    }
}
