//! Conformance suite for the notifier's side of the `WakeNotifier` contract.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, mpsc},
    thread,
};

use super::{PATIENCE, at_once, check, check_name};
use crate::{
    identity::{Incarnation, LogIdentity, PartitionId},
    plugin::{WakeNotifier, WakeReason},
};

const REASONS: [WakeReason; 3] = [WakeReason::Committed, WakeReason::Requested, WakeReason::Closed];
/// The number of notifications in a row for each log. A notifier that fills a queue blocks long before.
const BURST: usize = 10_000;

/// Checks a wake notifier. `make` builds it.
///
/// The notifier gets many notifications, from several logs, with every reason, and also after `Closed`, as when a log
/// is opened again. It must never block, even if nothing consumes what it forwards. The other points are the engine's
/// responsibility.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn wake_notifier(make: impl Fn() -> Arc<dyn WakeNotifier>) {
    wake_notifier_with(make, []);
}

/// Like [`wake_notifier`], and also announces these logs, such as those of the topics that the notifier selects.
///
/// # Panics
/// If a point does not hold. The message has the point and the input that broke it.
pub fn wake_notifier_with(
    make: impl Fn() -> Arc<dyn WakeNotifier>,
    own: impl IntoIterator<Item = LogIdentity>,
) {
    let notifier = make();
    let logs: Arc<[LogIdentity]> = own.into_iter().chain(logs()).collect();
    check_name("1", &notifier, notifier.name(), make().name());
    for reason in REASONS {
        burst(&notifier, Arc::clone(&logs), reason);
    }
    at_once("1", move || {
        for reason in REASONS.into_iter().cycle().take(300) {
            for log in logs.iter() {
                notifier.wake(log, reason);
            }
        }
    });
}

/// Calls the notifier from another thread, so that one that blocks fails the test instead of hanging it.
fn burst(notifier: &Arc<dyn WakeNotifier>, logs: Arc<[LogIdentity]>, reason: WakeReason) {
    let (notifier, (done, all_done)) = (notifier.clone(), mpsc::channel());
    thread::spawn(move || {
        let woken = catch_unwind(AssertUnwindSafe(|| {
            for log in logs.iter().cycle().take(BURST * logs.len()) {
                notifier.wake(log, reason);
            }
        }));
        done.send(woken.is_ok())
    });
    match all_done.recv_timeout(PATIENCE) {
        Ok(calm) => check("2", calm, || format!("it panicked over {reason:?}, see above")),
        Err(_) => check("3", false, || format!("it blocks over {BURST} announcements of {reason:?}")),
    }
}

fn logs() -> [LogIdentity; 3] {
    [
        LogIdentity::named("standalone"),
        LogIdentity::partition("orders", Incarnation::new(1), PartitionId(0)),
        LogIdentity::partition("orders", Incarnation::new(2), PartitionId(u32::MAX)),
    ]
}
