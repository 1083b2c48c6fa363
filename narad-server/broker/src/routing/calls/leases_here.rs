//! Consumes from one shard of this process. Nothing here asks another node, or waits for a shard that is away.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use narad_queue::leases::{Consume, Delivery};

use super::{
    Shards,
    call::{At, Call},
    leases::{Lease, Queue},
    looks::IsEmpty,
};
use crate::{BrokerError, shard::Hosted};

impl Shards {
    /// Like [`consume`](Self::consume), from the partitions of `shard`.
    pub(crate) fn consume_here<'a>(
        self: &'a Arc<Self>,
        hosted: &'a Hosted,
        group: Option<&'a str>,
        shard: u32,
        request: Consume,
    ) -> BoxFuture<'a, Result<Vec<Delivery>, BrokerError>> {
        Box::pin(async move {
            if self.is_direct(hosted) {
                return self.home.consume(hosted, group, request).await;
            }
            if group.is_none() && hosted.topic.shards().len() > 1 {
                self.expect_default_group(hosted).await;
            }
            self.run_here(shard, Lease { queue: Queue::of(hosted, group), request, id: rand::random() }).await
        })
    }

    /// Returns true if a consume from `shard` is known to get nothing now. Leases nothing.
    pub(crate) async fn is_empty_here(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        shard: u32,
    ) -> bool {
        matches!(self.run_here(shard, IsEmpty(Queue::of(hosted, group))).await, Ok(true))
    }

    async fn run_here<C: Call>(self: &Arc<Self>, shard: u32, call: C) -> Result<C::Answer, BrokerError> {
        let served = self.served.borrow().get(&shard).cloned().ok_or_else(|| self.not_owner(shard))?;
        let _running = served.begin_call(call.needs_partitions()).ok_or_else(|| self.not_owner(shard))?;
        let version = self.version();
        let at = At { shards: Arc::clone(self), served: Arc::clone(&served), from: None, version };
        match at.moved_to(&call).await {
            Some(shard) => Err(self.not_owner(shard)),
            None => at.run(call).await,
        }
    }
}
