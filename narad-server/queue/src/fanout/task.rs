//! Starts a task for each cursor that has work. The task runs passes and waits between them, until nothing is left.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt;
use narad_core::identity::PartitionId;

use super::{
    copy::{self, Pass},
    cursor::Cursor,
    link::ActiveLink,
    shared::Shared,
};
use crate::signals::Signals;

/// How long to wait before a failed pass is retried.
const RETRY: Duration = Duration::from_secs(1);
/// How often to check the runtime's clock while a delayed message waits. It need not be the clock of the timers.
const LOOK_AT_CLOCK: Duration = Duration::from_secs(1);

/// Passes the commits of parents on to their cursors, until the fan-out is dropped or closed.
pub(super) async fn run(shared: Weak<Shared>, signals: Arc<Signals>) {
    loop {
        signals.woken().await;
        let Some(shared) = shared.upgrade().filter(|shared| !shared.is_closed()) else { return };
        for (parent, partition) in signals.take_ready() {
            let Some(partition) = partition else { continue };
            for link in shared.children_of(parent) {
                shared.note_commit(&link, partition);
                announce(&shared, &link, partition);
            }
        }
    }
}

/// Tells a cursor that its partition may have new messages. Starts its task, unless that runs.
pub(super) fn announce(shared: &Arc<Shared>, link: &Arc<ActiveLink>, partition: PartitionId) {
    if link.cursor(partition).announce() {
        shared.tasks.spawn(follow(Arc::downgrade(shared), Arc::clone(link), partition, shared.linger()));
    }
}

/// The task of a cursor. It does not keep the fan-out alive while it sleeps.
async fn follow(shared: Weak<Shared>, link: Arc<ActiveLink>, partition: PartitionId, linger: Duration) {
    let cursor = link.cursor(partition);
    let mut pause = linger;
    let mut due_ms = i64::MIN;
    loop {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_ended(&link)) else { return };
        if let Ok(left @ 1..) = u64::try_from(due_ms.saturating_sub(shared.now().steady)) {
            pause = Duration::from_millis(left).min(LOOK_AT_CLOCK);
            continue;
        }
        // In a box, so that a sleeping task is small. If a plugin panics, the cursor is retried instead of lost.
        let passes = AssertUnwindSafe(Box::pin(copy_all(&shared, &link, &cursor, partition)));
        pause = match passes.catch_unwind().await.unwrap_or(Pass::Failed) {
            Pass::Ended => return,
            Pass::Idle if cursor.rest() => return,
            Pass::Idle | Pass::More => linger,
            Pass::Failed => RETRY,
            Pass::Due(at_ms) => {
                due_ms = at_ms;
                // Records that become due one after the other share a commit.
                linger
            }
        };
    }
}

/// Runs passes until there is nothing more to copy for now. Returns the result of the last one.
async fn copy_all(shared: &Shared, link: &ActiveLink, cursor: &Cursor, partition: PartitionId) -> Pass {
    cursor.expect_due(shared.now().steady.saturating_add(link.delay_ms));
    loop {
        // In this order, neither a slow child nor a busy parent uses up the shared slots.
        let _own = link.slots.acquire().await;
        let _of_parent = link.parent_slots.acquire().await;
        let _slot = shared.slots.acquire().await;
        if shared.has_ended(link) {
            return Pass::Ended;
        }
        cursor.looks();
        let mut progress = cursor.progress();
        let pass = copy::pass(shared, link, cursor, partition, &mut progress).await;
        cursor.publish(&progress);
        if pass != Pass::More {
            return pass;
        }
    }
}
