//! Stores the small requests for a partition that reach a node together as one batch. A call to a shard costs more than a
//! small message, above all between nodes.

use std::{mem::take, sync::Arc};

use foldhash::HashMap;
use narad_core::identity::PartitionId;
use narad_meta::Topic;
use narad_produce_log::{Staged, spans};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::yield_now};

use super::{Origin, Shards};
use crate::{BrokerError, shard::Parcel};

/// A batch stays below the size with which it would skip the produce log, and could hang with its partition.
const MOST_BYTES: usize = 48 << 10;

/// The requests that wait for others to join them.
#[derive(Default)]
pub(super) struct Gathering(Mutex<HashMap<Target, Batch>>);

/// What all requests of a batch have in common.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Target {
    /// The address of one version of the topic's record. The task of the batch keeps that record alive.
    topic: usize,
    partition: PartitionId,
    may_move: bool,
    /// Only messages with a key wait for a shard that is away.
    has_keys: bool,
}

#[derive(Default)]
struct Batch {
    bytes: usize,
    requests: Vec<(Vec<Parcel>, oneshot::Sender<Outcome>)>,
}

/// What has become of a request.
pub(super) enum Outcome {
    /// It was part of a batch, with this result.
    Shared(Result<(), BrokerError>),
    /// Nothing is stored. It needs a call of its own.
    Alone(Vec<Parcel>),
}

impl Target {
    /// Returns `None` if the request is large, has several partitions, or is traced: a call has only one trace.
    pub(super) fn of(topic: &Arc<Topic>, staged: &[Staged], may_move: bool) -> Option<Self> {
        let partition = staged.first()?.partition;
        let may_share = staged.iter().all(|one| one.partition == partition)
            && staged.iter().map(Staged::size).sum::<usize>() <= MOST_BYTES / 4
            && spans::current().is_none();
        let has_keys = staged.iter().any(|one| !one.key.is_empty());
        may_share.then_some(Self { topic: Arc::as_ptr(topic).addr(), partition, may_move, has_keys })
    }
}

impl Gathering {
    /// Lets the other tasks run for as long as they bring more requests, and takes the batch out.
    async fn take_when_quiet(&self, target: Target) -> Batch {
        let mut count = 1;
        loop {
            yield_now().await;
            let mut batches = self.0.lock();
            match batches.get(&target).map(|batch| batch.requests.len()) {
                Some(now) if now > count => count = now,
                _ => return batches.remove(&target).unwrap_or_default(),
            }
        }
    }
}

impl Shards {
    /// Stores a request together with those that are ready to run now. It waits for no timer and no other call.
    pub(super) async fn gather(
        self: &Arc<Self>,
        topic: &Arc<Topic>,
        target: Target,
        parcels: Vec<Parcel>,
    ) -> Outcome {
        let ((answer, answered), bytes) =
            (oneshot::channel(), parcels.iter().map(Parcel::size).sum::<usize>());
        let (is_first, full) = {
            let mut batches = self.gathering.0.lock();
            let batch = batches.entry(target).or_default();
            let (is_first, full) =
                (batch.requests.is_empty(), (batch.bytes + bytes > MOST_BYTES).then(|| take(batch)));
            batch.bytes += bytes;
            batch.requests.push((parcels, answer));
            (is_first, full)
        };
        if is_first || full.is_some() {
            // A task of its own, because any of the producers may go away.
            tokio::spawn(Box::pin(Arc::clone(self).store_batch(Arc::clone(topic), target, full)));
        }
        answered.await.unwrap_or(Outcome::Shared(Err(BrokerError::Stopped)))
    }

    /// Stores a batch that is `full`, or else the one that gathers for `target`.
    async fn store_batch(self: Arc<Self>, topic: Arc<Topic>, target: Target, full: Option<Batch>) {
        let Batch { requests, .. } = match full {
            Some(batch) => batch,
            None => self.gathering.take_when_quiet(target).await,
        };
        let mut stored = None;
        if requests.len() > 1 {
            let parcels = requests.iter().flat_map(|(parcels, _)| parcels).cloned().collect();
            stored = Some(self.store_parcels(&topic, parcels, None, Origin::Producer, target.may_move).await);
        }
        for (parcels, answer) in requests {
            let shared = stored.as_ref().and_then(for_each_request);
            // The producer may have gone.
            _ = answer.send(shared.map_or(Outcome::Alone(parcels), Outcome::Shared));
        }
    }
}

/// Returns the result of a batch for one of its requests. `None` after a refusal whose cause may be another request.
fn for_each_request(stored: &Result<bool, BrokerError>) -> Option<Result<(), BrokerError>> {
    Some(Err(match stored {
        Ok(_) => return Some(Ok(())),
        Err(BrokerError::InDoubt(why)) => BrokerError::InDoubt(why.clone()),
        Err(BrokerError::Away(why)) => BrokerError::Away(why.clone()),
        Err(BrokerError::Unconfirmed) => BrokerError::Unconfirmed,
        Err(BrokerError::ReplicaAway) => BrokerError::ReplicaAway,
        Err(BrokerError::Overloaded) => BrokerError::Overloaded,
        Err(_) => return None,
    }))
}
