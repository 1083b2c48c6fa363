//! Consumes across shards.
//!
//! A consume asks the shards of its topic in turn, without waiting. If none has a message, it stands in the line of each.
//! The first answer wins, and what the others have leased meanwhile goes back.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use narad_core::{format::Offset, identity::PartitionId};
use narad_meta::{Topic, internal::expects_default_group};
use narad_queue::leases::{Consume, Delivery, Receipt, Runs, Settle};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout, timeout_at},
};
use tracing::Instrument;

use super::{
    Shards,
    call::{At, Call, End, HAND_OVER, RETRY, TopicRef},
    metadata::SPREAD,
    owners::inheriting,
    settle::SettleAll,
};
use crate::{BrokerError, shard::Hosted};

/// How long a waiting consumer leaves a shard alone that has failed.
const FAILED_PAUSE: Duration = Duration::from_secs(1);

/// A consume that has messages asks further shards for a quarter of their lease, but at least for this long.
const LEAST_TO_FILL: Duration = Duration::from_millis(250);

/// The queue of one group of a topic.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Queue {
    pub(super) topic: TopicRef,
    pub(super) group: Option<String>,
    /// Set if a consume takes runs.
    #[serde(default)]
    runs: Option<Runs>,
}

impl Queue {
    pub(super) fn of(hosted: &Hosted, group: Option<&str>) -> Self {
        Self { topic: TopicRef::of(&hosted.topic), group: group.map(str::to_owned), runs: None }
    }
}

/// Messages that one shard has leased. Those that are still here when this is dropped go back.
struct Leased {
    shards: Arc<Shards>,
    shard: u32,
    queue: Queue,
    deliveries: Vec<Delivery>,
}

impl Drop for Leased {
    fn drop(&mut self) {
        let receipts: Vec<Receipt> = self.deliveries.iter().map(|delivery| delivery.receipt).collect();
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        // One call for each partition, because one of them may have moved.
        for receipts in receipts.chunk_by(|one, next| one.partition == next.partition).map(<[_]>::to_vec) {
            let (shards, shard) = (Arc::clone(&self.shards), self.shard);
            let call = SettleAll { queue: self.queue.clone(), receipts, how: Settle::Undelivered };
            runtime.spawn(async move { shards.call(shard, call, HAND_OVER).await });
        }
    }
}

impl Shards {
    /// See [`crate::shard::Shard::consume`].
    pub(crate) async fn consume(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        request: Consume,
        runs: Option<&Runs>,
    ) -> Result<Vec<Delivery>, BrokerError> {
        match (self.is_direct(hosted), runs.copied().filter(|_| hosted.topic.settings.ordered)) {
            (true, None) => self.home.consume(hosted, group, request).await,
            (true, Some(runs)) => Box::pin(self.home.consume_runs(hosted, group, request, runs)).await,
            (false, runs) => {
                self.consume_across(hosted, Queue { runs, ..Queue::of(hosted, group) }, request).await
            }
        }
    }

    fn consume_across<'a>(
        self: &'a Arc<Self>,
        hosted: &'a Hosted,
        queue: Queue,
        request: Consume,
    ) -> BoxFuture<'a, Result<Vec<Delivery>, BrokerError>> {
        Box::pin(async move {
            let begun = Instant::now();
            if self.home.consumes_stopped().now_or_never().is_some() {
                return Err(BrokerError::ShuttingDown);
            }
            let is_spread = hosted.topic.places.len() > 1 || !hosted.topic.moved.is_empty();
            if queue.group.is_none() && is_spread && !expects_default_group(&hosted.topic) {
                self.note_default_group(&hosted.topic).await;
            }
            let mut shards = match request.partition {
                Some(partition) => vec![hosted.topic.shard_of(partition)],
                None => hosted.topic.shards(),
            };
            let first = rand::random_range(0..shards.len().max(1));
            shards.rotate_left(first);
            let visibility = Duration::from_millis(hosted.topic.settings.visibility_timeout_ms);
            let to_fill = (request.visibility.unwrap_or(visibility) / 4).max(LEAST_TO_FILL);
            let mut patience = HAND_OVER;
            let mut leased = loop {
                match self.ask_in_turn(&shards, &queue, request, to_fill).await {
                    Err(BrokerError::Away(_)) if begun.elapsed() < patience => {
                        // The target of a move can open later than its source, so this wait does not count.
                        patience += self.until_any_is_served(&shards).await?;
                        sleep(RETRY).await;
                    }
                    asked => break asked?,
                }
            };
            if leased.is_empty() && !request.wait.is_zero() {
                let until = begun.checked_add(request.wait).unwrap_or(begun);
                leased.extend(self.wait_in_lines(shards, &queue, request, until).await);
            }
            Ok(leased.iter_mut().flat_map(|leased| std::mem::take(&mut leased.deliveries)).collect())
        })
    }

    /// Takes what `shards` have now, until the request is full. Fails only if all of them fail, or the queue is gone.
    /// Ends `to_fill` after the first messages, so that their leases do not run out behind a silent node.
    async fn ask_in_turn(
        self: &Arc<Self>,
        shards: &[u32],
        queue: &Queue,
        request: Consume,
        to_fill: Duration,
    ) -> Result<Vec<Leased>, BrokerError> {
        let mut left = Consume { wait: Duration::ZERO, max: request.max.max(1), ..request };
        let (mut all, mut failures) = (Vec::new(), Vec::new());
        let mut until = None;
        for &shard in shards {
            let asked = match until {
                Some(until) => timeout_at(until, self.lease(shard, queue, left)).await,
                None => Ok(self.lease(shard, queue, left).await),
            };
            let Ok(asked) = asked else { break };
            let leased = match asked {
                Ok(leased) if leased.deliveries.is_empty() => continue,
                Ok(leased) => leased,
                Err(error) if is_gone(&error) => return Err(error),
                Err(error) => {
                    failures.push(error);
                    continue;
                }
            };
            let bytes: usize = leased.deliveries.iter().map(|delivery| delivery.record.size()).sum();
            if bytes > left.max_bytes && !all.is_empty() {
                // A message that is larger than the limit comes alone.
                break;
            }
            (left.max, left.max_bytes) =
                (left.max.saturating_sub(leased.deliveries.len()), left.max_bytes.saturating_sub(bytes));
            all.push(leased);
            until = until.or_else(|| Instant::now().checked_add(to_fill));
            if left.max == 0 || left.max_bytes == 0 {
                break;
            }
        }
        let have_all_failed = failures.len() == shards.len();
        failures.pop().filter(|_| have_all_failed).map_or(Ok(all), Err)
    }

    /// Returns the first messages that a shard leases before `until`.
    async fn wait_in_lines(
        self: &Arc<Self>,
        mut shards: Vec<u32>,
        queue: &Queue,
        request: Consume,
        until: Instant,
    ) -> Option<Leased> {
        let line = |shard: u32| self.wait_in_line(shard, queue, request, until);
        let mut lines: FuturesUnordered<_> = shards.iter().copied().map(line).collect();
        let mut version = self.meta_version.clone();
        version.mark_changed();
        loop {
            tokio::select! {
                biased;
                leased = lines.next() => return leased.flatten(),
                () = self.home.consumes_stopped() => return None,
                Ok(()) = version.changed(), if request.partition.is_none() => {}
            }
            // The topic may have got partitions in other shards.
            let now = self.home.topic(&queue.topic.name).await.ok().flatten();
            for shard in now.map(|hosted| hosted.topic.shards()).unwrap_or_default() {
                if !shards.contains(&shard) {
                    shards.push(shard);
                    lines.push(line(shard));
                }
            }
        }
    }

    /// Waits for the messages of one shard, whichever node has it. Returns `None` at `until`, or if the queue is gone.
    async fn wait_in_line(
        self: &Arc<Self>,
        shard: u32,
        queue: &Queue,
        request: Consume,
        until: Instant,
    ) -> Option<Leased> {
        let wait = async {
            loop {
                let wait = until.saturating_duration_since(Instant::now());
                match self.lease(shard, queue, Consume { wait, ..request }).await {
                    Ok(leased) if !leased.deliveries.is_empty() => return Some(leased),
                    Err(error) if is_gone(&error) => return None,
                    Ok(_) if Instant::now() + RETRY >= until => pending().await,
                    Ok(_) | Err(BrokerError::Away(_) | BrokerError::ShuttingDown) => sleep(RETRY).await,
                    Err(_) => sleep(FAILED_PAUSE).await,
                }
            }
        };
        timeout_at(until, wait).await.ok().flatten()
    }

    /// Consumes from one shard. If the future is dropped, the shard's answer is still awaited, and goes back.
    async fn lease(
        self: &Arc<Self>,
        shard: u32,
        queue: &Queue,
        request: Consume,
    ) -> Result<Leased, BrokerError> {
        let (shards, queue, id) = (Arc::clone(self), queue.clone(), rand::random());
        let (mut sender, receiver) = oneshot::channel();
        let lease = async move {
            let mut call = shards.call(shard, Lease { queue: queue.clone(), request, id }, Duration::ZERO);
            let outcome = tokio::select! {
                biased;
                outcome = &mut call => outcome,
                () = sender.closed(), if !request.wait.is_zero() => {
                    tokio::join!(&mut call, shards.call(shard, End { id }, Duration::ZERO)).0
                }
            };
            let shards = Arc::clone(&shards);
            _ = sender.send(outcome.map(|deliveries| Leased { shards, shard, queue, deliveries }));
        };
        tokio::spawn(inheriting(lease).in_current_span());
        receiver.await.map_err(|_| BrokerError::Stopped)?
    }

    /// Stores that the default group is in use, so that retention waits for it in every shard, also in later ones.
    pub(crate) async fn note_default_group(self: &Arc<Self>, topic: &Topic) {
        let (meta, TopicRef { name, id }) = (self.meta.clone(), TopicRef::of(topic));
        let note = self.note(async move { Ok(meta.note_default_group(&name, id).await?) });
        // Requests go on without a leader. The next one tries again.
        _ = timeout(SPREAD, note).await;
    }

    /// See [`crate::shard::Shard::pick`].
    pub(crate) async fn pick(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        from: Offset,
        most: usize,
    ) -> Result<Vec<Delivery>, BrokerError> {
        let call = Pick { topic: TopicRef::of(&hosted.topic), partition, from, most };
        self.call(hosted.topic.shard_of(partition), call, HAND_OVER).await
    }
}

/// Returns true if no shard has the queue, or none that the consume may ask.
fn is_gone(error: &BrokerError) -> bool {
    matches!(error, BrokerError::NoTopic(_) | BrokerError::NoGroup { .. } | BrokerError::NotOwner { .. })
}

impl At {
    /// Fails unless this node is known to own the shard. A node that was paused must not give out or settle messages
    /// that another node has by now.
    pub(super) fn check_proof(&self) -> Result<(), BrokerError> {
        self.shard().role().number().map_or(Ok(()), |shard| self.shards.check_proof(shard))
    }
}

/// Consumes until [`End`] comes with the same id.
#[derive(Serialize, Deserialize)]
pub(super) struct Lease {
    queue: Queue,
    request: Consume,
    id: u64,
}

impl Call for Lease {
    const NAME: &'static str = "consume";
    type Answer = Vec<Delivery>;

    fn is_waiting(&self) -> bool {
        !self.request.wait.is_zero()
    }

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.queue.topic, self.request.partition?))
    }

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        let (ending, group) = (at.ending(self.id), self.queue.group.as_deref());
        at.check_proof()?;
        let hosted = at.topic(&self.queue.topic).await?;
        let consume = async {
            match self.queue.runs {
                Some(runs) => at.shard().consume_runs(&hosted, group, self.request, runs).await,
                None => at.shard().consume(&hosted, group, self.request).await,
            }
        };
        let deliveries = tokio::select! {
            biased;
            consumed = consume => consumed?,
            () = ending.asked() => Vec::new(),
        };
        // The proof may have run out during the wait.
        if let Err(error) = at.check_proof() {
            for delivery in deliveries {
                _ = at.shard().settle(&hosted, group, delivery.receipt, Settle::Undelivered).await;
            }
            return Err(error);
        }
        Ok(deliveries)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Pick {
    topic: TopicRef,
    partition: PartitionId,
    from: Offset,
    most: usize,
}

impl Call for Pick {
    const NAME: &'static str = "pick";
    /// A repeat would not find the messages that the first call has leased, and the redrive would seem complete.
    const CAN_REPEAT: bool = false;
    type Answer = Vec<Delivery>;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        at.check_proof()?;
        at.shard().pick(&*at.topic(&self.topic).await?, self.partition, self.from, self.most).await
    }
}
