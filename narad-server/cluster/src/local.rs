//! The local shards that the members announce. Such a shard lies on one node's disk, so no other node claims it.

use std::collections::BTreeMap;

use narad_broker::internal::cluster::LocalShard;
use tokio::time::{Instant, sleep};

use crate::{
    Error,
    fitness::Standing,
    shared::Shared,
    state::{Phase, State},
};

/// Returns the node of each local shard.
pub(crate) fn owners(state: &State) -> BTreeMap<u32, LocalShard> {
    let mut members: Vec<_> = state.members.iter().collect();
    // A node that joins with a copy of another node's disk must not get its calls, also while it gives up.
    members.sort_by_key(|(_, member)| match member.value.phase {
        Phase::Ready => 0,
        Phase::Leaving => 1,
        Phase::Joining if member.value.standing != Standing::Fit => 2,
        Phase::Joining => 3,
    });
    let mut owners = BTreeMap::new();
    for (name, member) in members {
        let is_drained = state.drains.contains(name);
        let is_willing = state.takes_shards(name);
        for &shard in &member.value.local_shards {
            owners.entry(shard).or_insert_with(|| LocalShard {
                node: name.as_str().into(),
                is_drained,
                is_willing,
            });
        }
    }
    owners
}

/// Fails if another member has a local shard of this node for longer than a lease. Until then, it may be this node's
/// last process under another name.
pub(crate) async fn refuse_copied_disk(shared: &Shared) -> Result<(), Error> {
    let until = Instant::now() + shared.options.lease + shared.lease.beat() * 2;
    let own = shared.local_shards.lock().clone();
    loop {
        let state = shared.refresh().await.unwrap_or_else(|_| shared.state.borrow().clone());
        let twin =
            state.members.iter().filter(|(name, _)| *name != shared.name()).find_map(|(name, member)| {
                Some((name, *member.value.local_shards.iter().find(|shard| own.contains(shard))?))
            });
        let Some((name, shard)) = twin else { return Ok(()) };
        if Instant::now() > until {
            let reason =
                format!("node {name} has shards/local-{shard} too: remove it from the disk that is the copy");
            return Err(Error::Setting { key: "storage.data_dir", reason });
        }
        sleep(shared.lease.beat() / 2).await;
    }
}
