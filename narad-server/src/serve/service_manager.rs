//! Reports the server's status to a service manager such as systemd.
//!
//! Does nothing unless the manager has set `NOTIFY_SOCKET`, and `WATCHDOG_USEC` for the watchdog.

use std::{
    env,
    sync::{LazyLock, mpsc},
    thread,
    time::Duration,
};

use sd_notify::NotifyState;

/// How long a shutdown may take beyond its grace period before the manager kills the process.
const MARGIN: Duration = Duration::from_secs(10);

/// States, and the status that an operator sees.
type Report = (Vec<NotifyState<'static>>, Option<String>);

/// Sends reports on a thread of its own, because a manager that hangs blocks the sender.
static REPORTS: LazyLock<mpsc::Sender<Report>> = LazyLock::new(|| {
    let (reports, waiting) = mpsc::channel::<Report>();
    thread::spawn(move || {
        for (states, status) in waiting {
            let mut report: Vec<NotifyState<'_>> = states;
            report.extend(status.as_deref().map(NotifyState::Status));
            if let Err(error) = sd_notify::notify(&report) {
                tracing::warn!(%error, "the service manager does not hear from this server");
            }
        }
    });
    reports
});

/// Reports to the watchdog as long as the runtime works.
///
/// The task shares its threads with the requests. If these threads are stuck, the reports end, and the manager restarts
/// the server. A disk that hangs blocks none of them, and a restart would not repair it.
pub(super) fn feed_watchdog() {
    let Some(limit) = sd_notify::watchdog_enabled() else { return };
    tokio::spawn(async move {
        loop {
            notify((vec![NotifyState::Watchdog], None));
            tokio::time::sleep(limit / 3).await;
        }
    });
}

/// Reports that the server serves requests.
pub(super) fn serves() {
    has_started("serving");
}

/// Reports that the server is a standby for another one that uses the bucket.
#[cfg(feature = "bucket")]
pub(super) fn stands_by() {
    has_started("standby: another broker uses the bucket");
}

/// Reports why a node cannot join its cluster yet.
#[cfg(feature = "cluster")]
pub(super) fn waits_for_cluster(reason: &str) {
    has_started(&format!("waiting for the cluster: {reason}"));
}

/// Makes the manager count the start as complete. A wait counts too, because it can last for days.
fn has_started(status: &str) {
    // A second line would be another report.
    notify((vec![NotifyState::Ready], Some(status.replace('\n', " "))));
}

/// Reports that the shutdown has begun. It may take `grace`.
pub(super) fn stops(grace: Duration) {
    let at_most = u32::try_from((grace + MARGIN).as_micros()).unwrap_or(u32::MAX);
    notify((vec![NotifyState::Stopping, NotifyState::ExtendTimeoutUsec(at_most)], None));
}

fn notify(report: Report) {
    if env::var_os("NOTIFY_SOCKET").is_some() {
        // The thread ends with the process.
        let _ = REPORTS.send(report);
    }
}
