//! `WakeNotifier`: a plugin that is called when a log may have records to deliver.

use std::{any::Any, fmt::Debug};

use crate::{format::Offset, identity::LogIdentity};

/// Why a log may have records to deliver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WakeReason {
    /// The high watermark advanced.
    Committed,
    /// The program called `wake`, for example because a lease expired or a consumer gave a record back.
    Requested,
    /// The log was closed. Readers that wait for it should look again.
    Closed,
}

/// Receives a notification when a log may have records to deliver.
///
/// # Contract
/// 1. The engine calls `wake` for each notification, in order, and holds no lock of the log. It uses a thread that all
///    notifiers share, or the thread that commits if [`is_prompt`](Self::is_prompt) returns true.
/// 2. If a notification still waits for this notifier, the engine merges later ones of the same log and reason into
///    it. So a slow notifier gets fewer calls, but misses nothing.
/// 3. `wake` must not block, because all logs of the process share the thread. The engine catches and logs panics.
/// 4. `wake` can call all methods of the log except `close`.
/// 5. The engine reaches `wake` through [`wake_at`](Self::wake_at). Implement that too if you need the high watermark. A
///    notifier that wraps others forwards both.
///
/// # Example
///
/// ```
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use narad_core::{identity::LogIdentity, plugin::{WakeNotifier, WakeReason}};
///
/// #[derive(Debug, Default)]
/// struct Count(AtomicU64);
///
/// impl WakeNotifier for Count {
///     fn name(&self) -> &str {
///         "count"
///     }
///     fn wake(&self, _log: &LogIdentity, _reason: WakeReason) {
///         self.0.fetch_add(1, Ordering::Relaxed);
///     }
/// }
/// ```
///
/// # The usual mistake
///
/// Sending over the network inside `wake`. Put the notification into a bounded queue, and send it from a thread or
/// task of your own.
pub trait WakeNotifier: Any + Debug + Send + Sync + 'static {
    /// Returns the notifier's name in configurations and metrics.
    fn name(&self) -> &str;

    /// Tells the notifier that `log` may have records to deliver.
    fn wake(&self, log: &LogIdentity, reason: WakeReason);

    /// Like [`wake`](Self::wake), with the log's high watermark after the change. A merged notification has the highest
    /// one. Commits of several threads can be announced out of order, so keep the highest that you have seen.
    fn wake_at(&self, log: &LogIdentity, reason: WakeReason, high_watermark: Offset) {
        _ = high_watermark;
        self.wake(log, reason);
    }

    /// Returns true if `wake` is so fast that a commit can call it, for example because it only sets a flag and wakes a
    /// task. Consumers then learn of a record one thread switch earlier. The engine calls such a notifier for each
    /// notification, from several threads at once, and commits wait for it. The answer never changes.
    fn is_prompt(&self) -> bool {
        false
    }
}

/// Does nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct SilentWake;

impl WakeNotifier for SilentWake {
    fn name(&self) -> &str {
        "silent"
    }

    fn wake(&self, _log: &LogIdentity, _reason: WakeReason) {}
}
