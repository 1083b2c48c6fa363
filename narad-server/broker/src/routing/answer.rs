//! Answers the calls of other nodes.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use narad_core::internal::trace::Scope;
use narad_queue::spans;
use tokio::time::sleep;

use super::{
    Shards,
    call::{At, Call, CallBack, End},
    calls, holds, leader, local, metadata,
    served::Served,
};
use crate::{
    BrokerError,
    link::{
        Refusal,
        wire::{self, Header, Ping, Reply},
    },
};

/// How long a call waits for a shard that this node is opening.
const OPENING: Duration = Duration::from_millis(500);

impl Shards {
    /// Runs a call of another node, and returns the reply.
    pub(crate) async fn answer<C: Call>(self: &Arc<Self>, header: &Header, arguments: &[u8]) -> Bytes {
        let Some(link) = &self.link else { return wire::not_understood(BrokerError::NoCluster) };
        let run = async {
            let served = self.served_soon(header.shard).await?;
            if header.shard != Some(0) {
                self.catch_up_with(header.version).await;
            }
            let call = match wire::read::<C>(arguments) {
                Ok(call) => call,
                Err(error) => return Some(Err(error.into())),
            };
            let _running = served.begin_call(call.needs_partitions())?;
            let from = Some(header.from.as_str().into());
            let at =
                At { shards: Arc::clone(self), served: Arc::clone(&served), from, version: header.version };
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
        let outcome = Scope::of_request(span).run(pin!(run)).await;
        let owner = header
            .shard
            .filter(|_| outcome.is_none())
            .and_then(|shard| Some(Arc::clone(&link.view.borrow().owner(shard)?.id)));
        let is_planned =
            outcome.is_none() && header.shard.is_some_and(|shard| self.is_away_as_planned(shard));
        wire::reply(&Reply { version: self.version(), time: link.clocks.now(), outcome, owner, is_planned })
    }

    /// Returns the shard that a call is for. Waits briefly if this node is opening it.
    async fn served_soon(&self, shard: Option<u32>) -> Option<Arc<Served>> {
        let Some(shard) = shard else { return Some(Arc::clone(&self.at_home)) };
        let (mut served, mut view) = (self.served.subscribe(), self.link.as_ref()?.view.clone());
        let mut is_stopped = self.local.is_stopped.subscribe();
        tokio::select! {
            biased;
            served = served.wait_for(|served| served.contains_key(&shard)) => served.ok()?.get(&shard).cloned(),
            _ = view.wait_for(|view| view.owner(shard).is_none_or(|owner| *owner.id != *self.node_id())) => None,
            // If the process ended under the call, its caller could not know that nothing was done.
            _ = is_stopped.wait_for(|&is_stopped| is_stopped) => None,
            () = sleep(OPENING) => None,
        }
    }
}

/// Answers the call that a header names, or returns `None` if its list does not have that call.
pub(crate) type Answerer = for<'a> fn(&'a Arc<Shards>, &'a Header, &'a [u8]) -> Option<BoxFuture<'a, Bytes>>;

/// Lists the calls of a file: implements [`Routed`](super::Routed) for each, and defines their [`Answerer`] `ANSWER`.
macro_rules! answered {
    ($($call:ty),* $(,)?) => {
        $(impl $crate::routing::Routed for $call {
            fn boxed(
                self,
                shards: &std::sync::Arc<$crate::routing::Shards>,
                shard: u32,
                patience: std::time::Duration,
            ) -> futures_util::future::BoxFuture<'_, Result<Self::Answer, $crate::BrokerError>> {
                Box::pin(shards.call_unboxed(shard, self, patience))
            }
        })*

        pub(crate) const ANSWER: $crate::routing::Answerer = |shards, header, arguments| match &*header.call {
            $(<$call as $crate::routing::Call>::NAME => Some(Box::pin(shards.answer::<$call>(header, arguments))),)*
            _ => None,
        };
    };
}
pub(crate) use answered;

/// Answers any call of this folder.
pub(crate) const ANSWER_ANY: Answerer = |shards, header, arguments| {
    [ANSWER].iter().chain(calls::ANSWERERS).find_map(|answer| answer(shards, header, arguments))
};

answered!(
    End,
    Ping,
    CallBack,
    holds::Hold,
    holds::StillHolds,
    leader::RunChange,
    local::Version,
    metadata::Fetch,
    metadata::Change,
    metadata::Confirm,
    metadata::IsDeleted,
);
