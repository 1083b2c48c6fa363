//! The side of a node that its cluster drives: opens and closes shards, and answers the calls of other nodes.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use narad_core::disk::Disk;
use narad_produce_log::spans;
use tokio::time::sleep;
use tracing::Instrument;

use super::{
    Shards,
    call::{At, Call, CallBack, End, HAND_OVER, Routed},
    changes, holds, keys, leases, local, metadata, moves, queues, reads, reports,
    served::{COPIES_WAIT, Served},
    settle,
    shards::shards_in_use,
    snapshots, status, writes,
};
use crate::{
    BrokerError,
    link::wire::{self, Header, Ping, Refusal, Reply},
    shard::OtherShards,
};

/// How long a shard that is given away moves its backlog to the partitions. The next owner moves the rest.
const BACKLOG: Duration = Duration::from_secs(1);
/// How long a call waits for a shard that this node is opening.
const OPENING: Duration = Duration::from_millis(500);

/// Why a shard leaves a node.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leave {
    /// Another node goes on with it at once.
    HandOver,
    /// Nobody goes on with it now.
    Stop,
    /// Another node has taken it over.
    Lost,
}

/// The shards of a node.
#[doc(hidden)]
#[derive(Clone)]
pub struct ShardHost(pub(crate) Arc<Shards>);

impl std::fmt::Debug for ShardHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ShardHost").field(&self.0.node_id()).finish()
    }
}

impl ShardHost {
    /// Returns the local directory of a shard.
    pub fn dir_of(&self, shard: u32) -> PathBuf {
        self.0.dir_of(shard)
    }

    /// Serves a shard from `disk`, which must have fenced the last owner.
    ///
    /// # Errors
    /// The leader is away, or the shard's files cannot be used. After `Invalid`, no retry helps.
    pub async fn open(&self, shard: u32, disk: Arc<dyn Disk>) -> Result<(), BrokerError> {
        if shard != 0 {
            // The last owner may have stored messages of topics that the copy here does not know yet.
            Arc::clone(&self.0).confirm_metadata().await?;
        }
        self.0.open_shard(shard, disk).await
    }

    /// Stops serving a shard, and closes its files.
    ///
    /// # Errors
    /// The final state could not be written. No acknowledged message is lost by that.
    pub async fn close(&self, shard: u32, why: Leave) -> Result<(), BrokerError> {
        if why == Leave::Lost {
            return self.0.close_shard(shard, Duration::ZERO).await;
        }
        let served = self.0.served.borrow().get(&shard).cloned();
        if let Some(served) = served {
            served.shard.stop_copies(COPIES_WAIT).await;
        }
        self.0.close_shard(shard, BACKLOG).await
    }

    /// Waits until this node has the metadata. Returns why it cannot serve some topics, if it cannot.
    pub async fn joined(&self) -> Vec<BrokerError> {
        self.0.until_loaded().await;
        let mut unserved = Vec::new();
        let topics = self.0.meta.all_topics().await.unwrap_or_default();
        for topic in &topics {
            let hosted = self.0.home.topic(&topic.name).await.ok().flatten();
            unserved.extend(hosted.and_then(|hosted| hosted.check_served().err()));
        }
        unserved.extend(self.0.check_own_keys(&topics).await.err());
        unserved
    }

    /// Begins to serve the local shards on this node's disk. No other member may have one of them.
    pub fn serve_local_shards(&self) {
        self.0.tend_local_shards();
    }

    /// Returns why the leader cannot call this node, if it says so.
    pub async fn why_unreachable(&self) -> Option<String> {
        self.0.call(0, CallBack {}, HAND_OVER).await.ok().flatten()
    }

    /// Asks a random other member for its [`etcd_keys`](crate::cluster::Cluster::etcd_keys).
    pub async fn etcd_keys_of_another(&self) -> Option<Bytes> {
        self.0.etcd_keys_of_another().await
    }

    /// Returns how many shards the topics need, as far as this node knows them.
    pub async fn shards_in_use(&self) -> u32 {
        shards_in_use(&self.0.meta).await
    }

    /// Returns each shard of the bucket that this node serves: its number, how many calls it has had here, and its partitions.
    pub async fn loads(&self) -> Vec<(u32, u64, u64)> {
        let Ok(topics) = self.0.meta.all_topics().await else { return Vec::new() };
        let load = |(&shard, served): (&u32, &Arc<Served>)| {
            let partitions = topics.iter().map(|topic| topic.partitions_in(shard).count() as u64).sum();
            (shard, served.tenure.call_count.load(Relaxed), partitions)
        };
        let served = self.0.served.borrow().clone();
        served.iter().filter(|(shard, _)| !narad_meta::is_local_shard(**shard)).map(load).collect()
    }

    /// Runs a call of another node, and returns the reply.
    pub async fn answer(&self, request: Bytes) -> Bytes {
        self.run_request(&request).await
    }

    fn run_request<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Bytes> {
        Box::pin(async move {
            match wire::split_request(request) {
                Ok((header, arguments)) => run_named(self, &header, arguments).await,
                Err(error) => wire::not_understood(error),
            }
        })
    }

    async fn run<C: Call>(&self, header: &Header, arguments: &[u8]) -> Bytes {
        let shards = &self.0;
        let Some(link) = &shards.link else { return wire::not_understood(BrokerError::NoCluster) };
        let run = async {
            let served = self.served(header.shard).await?;
            if header.shard != Some(0) {
                shards.catch_up_with(header.version).await;
            }
            let call = match wire::read::<C>(arguments) {
                Ok(call) => call,
                Err(error) => return Some(Err(error.into())),
            };
            let _running = served.begin_call(call.needs_partitions())?;
            let from = Some(header.from.as_str().into());
            let at =
                At { shards: Arc::clone(shards), served: Arc::clone(&served), from, version: header.version };
            Some(match at.moved_to(&call).await {
                Some(shard) => Err(Refusal::Moved(shard)),
                None if header.deadline.is_some_and(|time| link.clocks.has_passed(time)) => {
                    Err(Refusal::Late)
                }
                None => at.run(call).await.map_err(|error| at.unless_behind(error).into()),
            })
        };
        let span = header
            .traceparent
            .as_ref()
            .map_or_else(tracing::Span::none, |parent| spans::call_of_node(C::NAME, &header.from, parent));
        let outcome = run.instrument(span).await;
        let owner = header
            .shard
            .filter(|_| outcome.is_none())
            .and_then(|shard| Some(Arc::clone(&link.view.borrow().owner(shard)?.id)));
        wire::reply(&Reply { version: shards.version(), time: link.clocks.now(), outcome, owner })
    }

    async fn served(&self, shard: Option<u32>) -> Option<Arc<Served>> {
        let Some(shard) = shard else { return Some(Arc::clone(&self.0.at_home)) };
        let (mut served, mut view) = (self.0.served.subscribe(), self.0.link.as_ref()?.view.clone());
        tokio::select! {
            biased;
            served = served.wait_for(|served| served.contains_key(&shard)) => served.ok()?.get(&shard).cloned(),
            _ = view.wait_for(|view| view.owner(shard).is_none_or(|owner| *owner.id != *self.0.node_id())) => None,
            // If the process ended under the call, its caller could not know that nothing was done.
            () = self.0.local.stopped() => None,
            () = sleep(OPENING) => None,
        }
    }
}

/// Implements [`Routed`] for each call, and finds a call by its name.
macro_rules! calls {
    ($($call:ty),*) => {
        $(impl Routed for $call {
            fn boxed(
                self,
                shards: &Arc<Shards>,
                shard: u32,
                patience: Duration,
            ) -> BoxFuture<'_, Result<Self::Answer, BrokerError>> {
                Box::pin(shards.call_unboxed(shard, self, patience))
            }
        })*

        fn run_named<'a>(host: &'a ShardHost, header: &'a Header, arguments: &'a [u8]) -> BoxFuture<'a, Bytes> {
            match &*header.call {
                $(<$call>::NAME => Box::pin(host.run::<$call>(header, arguments)),)*
                other => {
                    let unknown = wire::unreadable(format!("there is no call {other}"));
                    Box::pin(async { wire::not_understood(unknown) })
                }
            }
        }
    };
}

calls!(
    End,
    Ping,
    CallBack,
    writes::Store,
    writes::Append,
    writes::IsStored,
    writes::WantRoom,
    leases::Lease,
    leases::Pick,
    settle::SettleAll,
    settle::Reject,
    queues::StoreOnce,
    queues::IsRepeat,
    queues::AmendAll,
    queues::Purge,
    queues::Count,
    queues::MoveDead,
    queues::PrepareReceive,
    reads::Read,
    reads::ReadMany,
    reads::FindTime,
    reads::Arrive,
    reads::EndOf,
    reads::Starts,
    changes::CatchUp,
    changes::CheckPlugins,
    changes::CheckKeys,
    changes::Prepare,
    changes::AcceptLoss,
    changes::RemoveFiles,
    holds::Hold,
    holds::StillHolds,
    keys::EncodeProbe,
    keys::DecodeProbes,
    local::Version,
    metadata::Fetch,
    metadata::Change,
    metadata::Confirm,
    moves::ListFiles,
    moves::ReadFile,
    moves::Freeze,
    status::Status,
    status::EtcdKeys,
    reports::Stats,
    reports::LastUse,
    reports::Lags,
    reports::StoredBytes,
    reports::Totals,
    snapshots::BeginPart,
    snapshots::IsHeld,
    snapshots::AwaitPart
);
