//! The task that looks for records on behalf of all waiting consumers.
//!
//! It sleeps until a log commits something, a lease ends, or a message is due. It does no I/O itself; separate tasks
//! open partitions.

use std::{
    pin::pin,
    sync::{Arc, Weak},
};

use tokio::time::{Instant, sleep_until};

use super::{shared::Shared, signals::Signals};

/// Runs until the queues are dropped.
pub(super) async fn run(shared: Weak<Shared>, signals: Arc<Signals>) {
    let mut timer = pin!(sleep_until(Instant::now()));
    loop {
        // Yield now and then, so that constant work does not starve other tasks.
        tokio::task::coop::consume_budget().await;
        let alarm = {
            let Some(shared) = shared.upgrade() else { return };
            shared.look_at_ready(&signals.take_ready());
            for queue in signals.take_due(shared.now()).into_iter().filter_map(|id| shared.find(id)) {
                shared.look_at(&queue);
            }
            signals.next_alarm().and_then(|at| Instant::now().checked_add(at.saturating_sub(shared.now())))
        };
        if let Some(alarm) = alarm {
            // Unlike a new timer, this takes no lock if the time stays the same.
            timer.as_mut().reset(alarm);
        }
        tokio::select! {
            biased;
            () = signals.woken() => {}
            () = &mut timer, if alarm.is_some() => {}
        }
    }
}
