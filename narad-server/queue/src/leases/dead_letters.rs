//! Moves messages to their dead-letter topic. The copy is committed first, then the message is settled.
//!
//! `PartitionQueue::put_back` in `partition/aside.rs` decides that a message was delivered too often; `set_limit` in
//! the same file does so when the limit changes. The broker implements [`DeadLetters::copy`] in
//! `broker/src/messages/dead_letters.rs`.

use std::{fmt::Debug, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::future::join_all;
use narad_core::{
    Error,
    format::{Offset, Record},
    identity::{Incarnation, PartitionId},
    store::TopicSpec,
};
use narad_produce_log::partitions::with_open_log;

use super::{Group, QueueError, Queues, Receipt, shared::Shared, topic::TopicQueue};

/// How many messages of one queue are copied at a time.
const BATCH: usize = 64;
/// How long to wait before retrying a failed copy to the dead-letter topic.
const RETRY: Duration = Duration::from_secs(1);

/// A message that goes to the dead-letter topic.
#[derive(Debug, Clone)]
pub struct DeadLetter {
    /// Its topic.
    pub topic: Arc<TopicSpec>,
    /// The group in which it was not acked.
    pub group: Group,
    /// Its partition.
    pub partition: PartitionId,
    /// The message.
    pub record: Record,
    /// How often it was delivered.
    pub deliveries: u32,
    /// Why it is dead-lettered.
    pub reason: Arc<str>,
}

/// Copies messages to dead-letter topics.
#[async_trait]
pub trait DeadLetters: Debug + Send + Sync + 'static {
    /// Copies a message to its dead-letter topic. Returns true once the copy is durable. Returns false if the topic
    /// cannot accept it now; the queue then retries.
    async fn copy(&self, letter: DeadLetter) -> bool;
}

/// A message that was taken from its queue to be copied.
#[derive(Debug, Clone)]
pub(super) struct Dead {
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
    pub(super) deliveries: u32,
    pub(super) reason: Arc<str>,
    /// The hash of its key, on an ordered topic.
    pub(super) key: Option<u64>,
}

impl Queues {
    /// Waits until the messages of a topic whose last lease has ended are in its dead-letter topic. Waits for at most
    /// two rounds of moves and a second, and not at all while these fail.
    pub async fn dead_moved(&self, topic: Incarnation) {
        let wait = async {
            for queue in self.shared.queues_of(topic) {
                self.shared.assign(&queue);
                for _ in 0..2 {
                    let moved = queue.moved.notified();
                    if queue.with(|state| state.is_moving && !state.move_fails) {
                        moved.await;
                    }
                }
            }
        };
        _ = tokio::time::timeout(RETRY, wait).await;
    }

    /// Stops moving messages to dead-letter topics, except for rejects. Waits up to `deadline` for the running moves:
    /// one that has not ended when the store closes is made again after the next start.
    #[doc(hidden)]
    pub async fn stop_dead_letters(&self, deadline: Duration) {
        self.shared.moves_stopped.send_replace(true);
        if tokio::time::timeout(deadline, self.shared.moves_stopped.closed()).await.is_err() {
            tracing::warn!("a dead letter is still on its way, and may be copied twice");
        }
    }
}

impl Shared {
    /// Moves the dead messages of a queue until none are left. At most one such task runs per queue.
    pub(super) fn move_dead(self: &Arc<Self>, queue: &Arc<TopicQueue>) {
        let (shared, queue) = (Arc::downgrade(self), Arc::clone(queue));
        tokio::spawn(async move {
            loop {
                let Some(shared) = shared.upgrade() else { return };
                let running = shared.moves_stopped.subscribe();
                let is_stopped = *running.borrow() || shared.is_closed();
                let most = if is_stopped { 0 } else { BATCH };
                let dead = queue.with(|state| state.take_dead(most, &shared.store));
                let is_done = dead.is_empty();
                let fails = !shared.move_all(&queue, dead).await;
                drop((running, shared));
                queue.with(|state| state.move_fails = fails);
                queue.moved.notify_waiters();
                if is_done {
                    return;
                }
                if fails {
                    tokio::time::sleep(RETRY).await;
                }
            }
        });
    }

    /// Moves messages. Returns false if one remains in its queue.
    async fn move_all(self: &Arc<Self>, queue: &Arc<TopicQueue>, dead: Vec<Dead>) -> bool {
        // A run of one key can die at once. It must keep its order.
        let lines = dead.chunk_by(|one, next| one.key.is_some() && one.key == next.key);
        let moves = lines.map(|line| async move {
            let mut is_moved = true;
            for dead in line {
                // The rest of a long run could outlast the deadline of a stop.
                is_moved &= !*self.moves_stopped.borrow();
                if is_moved {
                    is_moved = self.move_one(queue, dead.clone()).await;
                } else {
                    queue.with(|state| state.moved(dead.partition, dead.offset, false, &self.store));
                }
            }
            is_moved
        });
        !join_all(moves.collect::<Vec<_>>()).await.contains(&false)
    }

    /// Moves one message. Returns false if it remains in its queue.
    async fn move_one(self: &Arc<Self>, queue: &Arc<TopicQueue>, dead: Dead) -> bool {
        let Dead { partition, offset, deliveries, reason, .. } = dead;
        let find = |reopen| self.log(queue, partition, reopen);
        let copied = match with_open_log(find, |log| log.read_async(offset)).await {
            Ok(Ok(record)) => {
                let (topic, group) =
                    queue.with(|state| (Arc::clone(&state.topic.spec), state.topic.group.clone()));
                let letter = DeadLetter { topic, group, partition, record, deliveries, reason };
                match self.dead_letters.get() {
                    Some(dead_letters) => dead_letters.copy(letter).await,
                    None => false,
                }
            }
            Ok(Err(error)) if error.is_unreadable_record() => {
                tracing::error!(topic = %queue.id.topic, %partition, %offset, %error, "a dead message cannot be read and is passed over");
                true
            }
            Ok(Err(Error::Expired { oldest, .. })) => {
                // Retention came first, so the message counts as lost.
                queue.with(|state| state.jump(partition, oldest, &self.store));
                true
            }
            Ok(Err(_)) | Err(_) => false,
        };
        queue.with(|state| state.moved(partition, offset, copied, &self.store));
        // The next message of its key is free now, or this one must be tried again.
        self.assign(queue);
        copied
    }

    /// Moves a leased message at once. The lease ends even if the move fails.
    pub(super) async fn reject(
        self: &Arc<Self>,
        queue: &Arc<TopicQueue>,
        receipt: Receipt,
        reason: Arc<str>,
    ) -> Result<(), QueueError> {
        let Receipt { partition, offset, nonce } = receipt;
        let now = self.now();
        let deliveries = queue
            .with(|state| {
                state.change(partition, &self.store, |queue| queue.reject(offset, nonce, now, &reason))?.ok()
            })
            .ok_or(QueueError::Gone)?;
        // The lease has ended, so another one may begin while the copy is made.
        self.assign(queue);
        let dead = Dead { partition, offset, deliveries, reason, key: None };
        let (shared, queue) = (Arc::clone(self), Arc::clone(queue));
        let running = self.moves_stopped.subscribe();
        // Spawn a task, so that the move finishes even if the caller disconnects.
        let moved = tokio::spawn(async move {
            let _running = running;
            shared.move_one(&queue, dead).await
        });
        if moved.await.unwrap_or(false) { Ok(()) } else { Err(QueueError::NotMoved) }
    }
}
