//! A partition loses its last frame while its broker is stopped.

use std::{ops::Range, time::Duration};

use narad_server::broker::{PartitionId, PartitionReport, ReadRun, Readiness, Topic};

use crate::histories::machine::Machine;

/// What becomes of the file `reached` beside the lost frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Marks {
    /// The log goes on behind the lost offsets, and names them until the operator accepts their loss.
    Kept,
    /// The log gives the lost offsets to new messages.
    Lost,
}

impl Marks {
    /// Takes turns with a number that grows.
    pub(crate) fn by_parity(number: usize) -> Self {
        if number.is_multiple_of(2) { Self::Kept } else { Self::Lost }
    }
}

impl Machine {
    /// Starts the stopped broker without the last frame of a partition, and accepts the damage that it names. Returns
    /// those offsets, up to the end of the partition. All messages from the start of this range on are gone.
    pub(crate) async fn start_without_last_frame(
        &mut self,
        topic: &Topic,
        partition: u32,
        marks: Marks,
    ) -> Range<u64> {
        self.lose_last_frame(topic, partition);
        if marks == Marks::Lost {
            self.lose_marks(topic, partition);
        }
        self.start().await;
        let end = self.open_partition(topic, partition).await.end().get();
        let Some(damaged) = self.named_damage(topic, partition).await else { return end..end };
        assert_eq!(damaged.end, end, "the named damage is not at the end of the partition");
        self.session().accept_loss(topic).await.unwrap();
        assert_eq!(self.named_damage(topic, partition).await, None, "the accepted loss is still named");
        damaged
    }

    /// Returns the report of a partition after a read has opened its log.
    async fn open_partition(&self, topic: &Topic, partition: u32) -> PartitionReport {
        let session = self.session();
        let report = async || {
            session.describe(&topic.name, None, None).await.unwrap().partitions.remove(partition as usize)
        };
        let request = ReadRun {
            partition: PartitionId(partition),
            from: report().await.oldest(),
            max: 1,
            max_bytes: 1,
            wait: Duration::ZERO,
        };
        // It fails if the oldest message is lost too.
        _ = session.consumer(&topic.name).unwrap().read_run(request).await;
        report().await
    }

    /// Returns the offsets of a partition that `/readyz` calls unreadable.
    async fn named_damage(&self, topic: &Topic, partition: u32) -> Option<Range<u64>> {
        let degraded = match self.session().readiness().await {
            Readiness::Ready { degraded } => degraded,
            Readiness::Starting { reason } => panic!("{reason}"),
        };
        let start = format!("{}/{partition}: damage has made offsets ", topic.name);
        let text = degraded.iter().find_map(|entry| entry.split_once(start.as_str()))?.1;
        let numbers = text.split_once(" unreadable").unwrap().0.split([' ', ',']);
        let offsets: Vec<u64> = numbers.filter_map(|word| word.parse().ok()).collect();
        Some(offsets[0]..offsets[offsets.len() - 1] + 1)
    }
}
