//! Finds out whether a consume would get anything, without a read or a lease.

use tokio::time::Instant;

use super::{QueueError, QueueTopic, Queues, consume::PATIENCE, waiter::Waiter};

/// Returns true if a consume that does not wait would get no record now. False promises nothing: the records may not be
/// due, or their partition may fail. Like a consume, this counts as a use of the group.
///
/// # Errors
/// `Closed` after a close.
pub async fn is_empty(queues: &Queues, topic: &QueueTopic) -> Result<bool, QueueError> {
    let shared = &queues.shared;
    if shared.is_closed() {
        return Err(QueueError::Closed);
    }
    let Some(queue) = shared.topic(topic) else { return Ok(true) };
    let opens = shared.open_shut(&queue, None);
    // When it is dropped, it gives back what it was assigned.
    let mut waiter = Waiter::join_line(shared, &queue, None, 1);
    shared.assign(&queue);
    if !opens.is_empty() {
        if waiter.wait_for_opens(&opens, Instant::now() + PATIENCE).await.is_some() {
            return Ok(false);
        }
        shared.assign(&queue);
    }
    let is_behind_reader = waiter.is_behind_reader();
    waiter.pick_up();
    Ok(waiter.held.is_empty() && !is_behind_reader)
}
