//! The nodes whose keys etcd has lost together with those of this one. They still serve their shards, and some reach etcd
//! later than others. So calls go to them until their keys are back, for at most a lease. No claim or proof uses this.

use std::time::Duration;

use tokio::time::Instant;

use crate::state::State;

/// The keys before the loss, and until when they count. Their members are the nodes that are not back.
#[derive(Default)]
pub(crate) struct Missing(Option<(State, Instant)>);

impl Missing {
    /// Notes that the node called `own` has read the keys `now`, after `before`.
    pub(crate) fn follow(&mut self, own: &str, before: &State, now: &State, lease: Duration) {
        if before.members.contains_key(own) && !now.members.contains_key(own) {
            self.0 = Some((before.clone(), Instant::now() + lease));
        }
        self.0.take_if(|(_, until)| *until <= Instant::now());
        if let Some((lost, _)) = &mut self.0 {
            lost.members.retain(|name, _| name != own && !now.members.contains_key(name));
        }
    }

    /// Returns `state` with the missing nodes, and with those of their shards that have no other owner.
    pub(crate) fn added_to(&self, mut state: State) -> State {
        let Some((lost, _)) = &self.0 else { return state };
        state.members.extend(lost.members.clone());
        for (&shard, owner) in &lost.owners {
            if lost.members.contains_key(&owner.value) && state.owner(shard).is_none() {
                state.owners.insert(shard, owner.clone());
                state.reports.extend(lost.reports.get(&shard).map(|report| (shard, report.clone())));
            }
        }
        state
    }

    /// Returns where other nodes reach `node`, if it is missing.
    pub(crate) fn addr(&self, node: &str) -> Option<String> {
        Some(self.0.as_ref()?.0.members.get(node)?.value.addr.clone())
    }
}
