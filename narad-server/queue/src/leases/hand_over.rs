//! Keeps leases valid while the store goes from one process to another.

use std::sync::{Arc, atomic::Ordering};

use narad_core::identity::PartitionId;

use super::{QueueError, QueueTopic, Queues};

impl Queues {
    /// Like [`close`](Self::close), but the open leases are saved with the time that they have left. They go on in the
    /// next process that opens the store.
    pub fn hand_over(&self) {
        self.shared.hands_over.store(true, Ordering::SeqCst);
        self.close();
    }

    /// Opens a partition if it has leases that were handed over. Call it before a lease is settled.
    ///
    /// # Errors
    /// `Storage` if the partition could not be opened.
    pub async fn resume_leases(&self, topic: &QueueTopic, partition: PartitionId) -> Result<(), QueueError> {
        let shared = &self.shared;
        if shared.find(topic.id()).is_some_and(|queue| queue.with(|state| state.queue(partition).is_some())) {
            return Ok(());
        }
        let details = match shared.known_details(topic.spec.incarnation, partition) {
            Some(details) => details,
            None => {
                let (reader, spec) = (Arc::clone(shared), Arc::clone(&topic.spec));
                shared
                    .runtime
                    .run_blocking(&topic.spec.name, move || reader.details(&spec, partition))
                    .await?
            }
        };
        if details.of(topic.group.id).is_some_and(|saved| saved.has_leases())
            && let Some(queue) = shared.topic(topic)
        {
            shared.open(&queue, partition).ended().await?;
        }
        Ok(())
    }
}
