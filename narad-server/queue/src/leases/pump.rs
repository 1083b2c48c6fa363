//! The task that looks for records on behalf of all waiting consumers.
//!
//! It sleeps until a log commits something, a lease ends, or a message is due. It does no I/O itself; separate tasks
//! open partitions.

use std::sync::{Arc, Weak};

use foldhash::HashSet;

use super::{group::QueueId, shared::Shared};
use crate::signals::Signals;

/// Runs until the queues are dropped.
pub(super) async fn run(shared: Weak<Shared>, signals: Arc<Signals>) {
    loop {
        // Yield now and then, so that constant work does not starve other tasks.
        tokio::task::coop::consume_budget().await;
        let sleep = {
            let Some(shared) = shared.upgrade() else { return };
            shared.look_at_ready(&signals.take_ready());
            for queue in take_due(&shared).into_iter().filter_map(|id| shared.find(id)) {
                shared.look_at(&queue);
            }
            shared.alarms.lock().first().map(|(at, _)| at.saturating_sub(shared.now()))
        };
        let timer = tokio::time::sleep(sleep.unwrap_or_default());
        tokio::select! {
            () = signals.woken() => {}
            () = timer, if sleep.is_some() => {}
        }
    }
}

/// Returns the queues whose alarms are due.
fn take_due(shared: &Shared) -> HashSet<QueueId> {
    let now = shared.now();
    let mut alarms = shared.alarms.lock();
    std::iter::from_fn(|| {
        alarms.first().filter(|(at, _)| *at <= now)?;
        alarms.pop_first().map(|(_, id)| id)
    })
    .collect()
}
