//! Reads a partition at its shard, and joins the offsets of a topic's shards.
//!
//! A read needs the same proof of ownership as a lease. A node that was replaced would show an old end as the present one.

use std::{sync::Arc, time::Duration};

use narad_core::{format::Offset, identity::PartitionId, log::OffsetAt};
use narad_meta::GroupStart;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{
    Shards,
    call::{At, Call, HAND_OVER, RETRY, Routed, TopicRef},
};
use crate::{
    BrokerError,
    shard::{Hosted, ReadRun, Replayed, SparseRun},
};

impl Shards {
    /// Runs a call at the shard of `partition`.
    async fn call_for<C: Routed>(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        call: impl FnOnce(TopicRef) -> C,
    ) -> Result<C::Answer, BrokerError> {
        let shard = hosted.topic.shard_of(hosted.check_partition(partition)?);
        self.call(shard, call(TopicRef::of(&hosted.topic)), HAND_OVER).await
    }

    /// See [`crate::shard::Shard::read`].
    pub(crate) async fn read(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Replayed, BrokerError> {
        self.call_for(hosted, partition, |topic| Read { topic, partition, offset }).await
    }

    /// See [`crate::shard::Shard::read_run`].
    pub(crate) async fn read_run(
        self: &Arc<Self>,
        hosted: &Hosted,
        mut request: ReadRun,
    ) -> Result<SparseRun, BrokerError> {
        if self.is_direct(hosted) {
            return self.home.read_run(hosted, request).await;
        }
        let begun = Instant::now();
        let mut wait = request.wait;
        let mut has_no_loss = true;
        loop {
            let run = tokio::select! {
                run = self.call_for(hosted, request.partition, move |topic| ReadMany { topic, request }) => run?,
                () = self.home.consumes_stopped(), if !request.wait.is_zero() => {
                    // Only the owner can say that there is no record.
                    request.wait = Duration::ZERO;
                    wait = Duration::ZERO;
                    continue;
                }
            };
            has_no_loss &= run.has_no_loss;
            request =
                ReadRun { from: run.next, wait: wait.saturating_sub(begun.elapsed() + RETRY), ..request };
            if !run.records.is_empty() || request.wait.is_zero() {
                return Ok(SparseRun { has_no_loss, ..run });
            }
            // The shard has ended the wait, because it goes to another node.
            sleep(RETRY).await;
        }
    }

    /// See [`crate::shard::Shard::offset_at`].
    pub(crate) async fn offset_at(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        unix_ms: i64,
    ) -> Result<OffsetAt, BrokerError> {
        self.call_for(hosted, partition, |topic| FindTime { topic, partition, unix_ms }).await
    }

    /// See [`crate::shard::Shard::end`].
    pub(crate) async fn end(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
    ) -> Result<Offset, BrokerError> {
        self.call_for(hosted, partition, |topic| EndOf { topic, partition }).await
    }

    /// See [`crate::shard::Shard::arrived`].
    pub(crate) async fn arrived(self: &Arc<Self>, hosted: &Hosted) {
        self.call_each(&hosted.topic.shards(), Arrive { topic: TopicRef::of(&hosted.topic) }, Duration::ZERO)
            .await;
    }

    /// Returns where a new group begins in each partition. Without `start`, returns their [ends](crate::shard::Shard::ends).
    ///
    /// # Errors
    /// `Away` while a partition is, unless the group begins at the first message.
    pub(crate) async fn starts(
        self: &Arc<Self>,
        hosted: &Hosted,
        start: Option<GroupStart>,
    ) -> Result<Arc<[Offset]>, BrokerError> {
        let (topic, mut offsets) = (&hosted.topic, Vec::new());
        let shards = topic.shards();
        let moved = topic.moved.iter().map(|(&partition, &shard)| (partition, shard)).collect();
        let answers =
            self.call_each(&shards, Starts { topic: TopicRef::of(topic), start, moved }, HAND_OVER).await;
        for (shard, answer) in shards.into_iter().zip(answers) {
            match answer {
                Err(BrokerError::Away(_)) if start == Some(GroupStart::Earliest) => {}
                answer => offsets.extend(topic.partitions_in(shard).zip(answer?.iter().copied())),
            }
        }
        offsets.sort_unstable();
        // An empty list stands for the first message of each partition.
        let is_whole = offsets.len() == hosted.partitions().count();
        Ok(offsets.into_iter().filter(|_| is_whole).map(|(_, offset)| offset).collect())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Read {
    topic: TopicRef,
    partition: PartitionId,
    offset: Offset,
}

impl Call for Read {
    const NAME: &'static str = "read";
    type Answer = Replayed;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<Replayed, BrokerError> {
        at.check_proof()?;
        at.shard().read(&*at.topic(&self.topic).await?, self.partition, self.offset).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadMany {
    topic: TopicRef,
    request: ReadRun,
}

impl Call for ReadMany {
    const NAME: &'static str = "read_run";
    type Answer = SparseRun;

    fn is_waiting(&self) -> bool {
        !self.request.wait.is_zero()
    }

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.request.partition))
    }

    async fn run(self, at: &At) -> Result<SparseRun, BrokerError> {
        at.check_proof()?;
        let run = at.shard().read_run(&*at.topic(&self.topic).await?, self.request).await?;
        // The wait can outlast the proof.
        at.check_proof()?;
        Ok(run)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct FindTime {
    topic: TopicRef,
    partition: PartitionId,
    unix_ms: i64,
}

impl Call for FindTime {
    const NAME: &'static str = "offset_at";
    type Answer = OffsetAt;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<OffsetAt, BrokerError> {
        at.check_proof()?;
        let begun = Instant::now();
        let hosted = at.topic(&self.topic).await?;
        let found = at.shard().offset_at(&hosted, self.partition, self.unix_ms).await?;
        if found.committed_at_ms.is_none() {
            at.shard().confirm_end(&hosted, begun).await?;
        }
        Ok(found)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EndOf {
    topic: TopicRef,
    partition: PartitionId,
}

impl Call for EndOf {
    const NAME: &'static str = "end_of_partition";
    type Answer = Offset;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<Offset, BrokerError> {
        at.check_proof()?;
        at.shard().end(&*at.topic(&self.topic).await?, self.partition).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Arrive {
    topic: TopicRef,
}

impl Call for Arrive {
    const NAME: &'static str = "arrive";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().arrived(&*at.topic(&self.topic).await?).await;
        Ok(())
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Starts {
    topic: TopicRef,
    start: Option<GroupStart>,
    /// The moves that the caller knows. It takes the answer for the partitions that it believes to be here.
    #[serde(default)]
    moved: Vec<(PartitionId, u32)>,
}

impl Call for Starts {
    const NAME: &'static str = "starts";
    type Answer = Arc<[Offset]>;

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        at.check_proof()?;
        let hosted = at.topic(&self.topic).await?;
        if !hosted.topic.moved.iter().map(|(&partition, &shard)| (partition, shard)).eq(self.moved) {
            return Err(BrokerError::Away(format!("a partition of {} has just moved", self.topic.name)));
        }
        match self.start {
            Some(start) => at.shard().starts(&hosted, start).await,
            None => at.shard().ends(&hosted).await,
        }
    }
}
