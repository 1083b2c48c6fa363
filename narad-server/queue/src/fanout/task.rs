//! The task that starts passes and decides what follows each of them.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use narad_core::{identity::PartitionId, units::duration::millis};
use tokio::time::{Instant, sleep};

use super::{
    copy::{self, Pass},
    cursor::Cursor,
    link::ActiveLink,
    shared::Shared,
    signals::Signals,
};

/// How long to wait before a failed pass is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Runs until the fan-out is dropped or closed.
pub(super) async fn run(shared: Weak<Shared>, signals: Arc<Signals>) {
    loop {
        let wait = {
            let Some(shared) = shared.upgrade().filter(|shared| !shared.is_closed()) else { return };
            let (ready, wait) = signals.take(Instant::now(), shared.now().steady);
            for (parent, partition) in ready.logs {
                for link in shared.children_of(parent) {
                    shared.note_commit(&link, partition);
                    shared.look_later(&link, partition);
                }
            }
            for (epoch, partition) in ready.cursors {
                begin(&shared, epoch, partition);
            }
            wait
        };
        tokio::select! {
            () = signals.notified() => {}
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
        }
    }
}

fn begin(shared: &Arc<Shared>, epoch: u64, partition: PartitionId) {
    let Some(link) = shared.link(epoch) else { return };
    let cursor = link.cursor(partition);
    if cursor.begin() {
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            // If a plugin panics, the cursor is retried instead of lost.
            let guard = Unwinding { shared: &shared, link: &link, cursor: &cursor, partition };
            copy_all(&shared, &link, &cursor, partition).await;
            std::mem::forget(guard);
        });
    }
}

/// Schedules a retry when a pass panics.
struct Unwinding<'a> {
    shared: &'a Shared,
    link: &'a ActiveLink,
    cursor: &'a Cursor,
    partition: PartitionId,
}

impl Drop for Unwinding<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.cursor.wait();
            self.shared.set_alarm(RETRY, self.link.epoch, self.partition);
        }
    }
}

/// Runs passes until there is nothing more to copy for now.
async fn copy_all(shared: &Shared, link: &ActiveLink, cursor: &Cursor, partition: PartitionId) {
    cursor.expect_due(shared.now().steady.saturating_add(link.delay_ms));
    loop {
        // In this order, neither a slow child nor a busy parent uses up the shared slots.
        let Ok(_own) = link.slots.acquire().await else { return };
        let Ok(_of_parent) = link.parent_slots.acquire().await else { return };
        let Ok(_slot) = shared.slots.acquire().await else { return };
        if shared.is_closed() || link.has_ended() {
            return;
        }
        cursor.looks();
        let mut progress = cursor.progress();
        let pass = copy::pass(shared, link, cursor, partition, &mut progress).await;
        cursor.publish(&progress);
        match pass {
            Pass::More => {}
            Pass::Idle => {
                if cursor.rest() {
                    shared.set_alarm(shared.linger(), link.epoch, partition);
                }
                return;
            }
            // Records that become due one after the other share a commit.
            Pass::Due(at_ms) if at_ms < shared.now().steady.saturating_add(millis(shared.linger())) => {
                cursor.wait();
                return shared.set_alarm(shared.linger(), link.epoch, partition);
            }
            Pass::Due(at_ms) => {
                cursor.wait();
                return shared.signals.set_due(at_ms, (link.epoch, partition));
            }
            Pass::Failed => {
                cursor.wait();
                return shared.set_alarm(RETRY, link.epoch, partition);
            }
            Pass::Ended => return,
        }
    }
}
