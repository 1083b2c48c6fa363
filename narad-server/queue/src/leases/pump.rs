//! The task that looks for records on behalf of all waiting consumers.
//!
//! It sleeps until a log commits something, a lease ends, or a message is due. It does no I/O itself; separate tasks
//! open partitions.

use std::sync::{Arc, Weak};

use super::{shared::Shared, signals::Signals};

/// Runs until the queues are dropped.
pub(super) async fn run(shared: Weak<Shared>, signals: Arc<Signals>) {
    loop {
        // Yield now and then, so that constant work does not starve other tasks.
        tokio::task::coop::consume_budget().await;
        let sleep = {
            let Some(shared) = shared.upgrade() else { return };
            shared.look_at_ready(&signals.take_ready());
            for queue in signals.take_due(shared.now()).into_iter().filter_map(|id| shared.find(id)) {
                shared.look_at(&queue);
            }
            signals.next_alarm().map(|at| at.saturating_sub(shared.now()))
        };
        let timer = tokio::time::sleep(sleep.unwrap_or_default());
        tokio::select! {
            () = signals.woken() => {}
            () = timer, if sleep.is_some() => {}
        }
    }
}
