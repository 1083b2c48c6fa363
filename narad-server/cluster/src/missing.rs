//! The nodes whose keys etcd has lost together with those of this one. They may still serve their shards, and some reach
//! etcd later than others. So they stay in the broker's view until their keys are back, or etcd still lacks them after a
//! lease. Claims of shards and proofs of ownership use only the keys that etcd has.

use std::time::Duration;

use tokio::time::Instant;

use crate::state::State;

#[derive(Default)]
pub(crate) struct Missing {
    /// The keys before the loss. Their members are the nodes that are not back.
    lost: State,
    until: Option<Instant>,
}

impl Missing {
    /// Notes that the node called `own` has read the keys `now`, after `before`.
    pub(crate) fn follow(&mut self, own: &str, before: &State, now: &State, lease: Duration) {
        if self.until.is_some_and(|until| until <= Instant::now()) {
            *self = Self::default();
        }
        if before.members.contains_key(own) && !now.members.contains_key(own) {
            *self = Self { lost: self.added_to(before.clone()), until: Some(Instant::now() + lease) };
        }
        // A node's disk can also come back under another name.
        let is_back = |shard| now.members.values().any(|member| member.value.local_shards.contains(&shard));
        self.lost.members.retain(|name, member| {
            name != own
                && !now.members.contains_key(name)
                && !member.value.local_shards.iter().copied().any(is_back)
        });
    }

    /// Returns `state` with the missing nodes, and with those of their shards that have no other owner.
    pub(crate) fn added_to(&self, mut state: State) -> State {
        let State { members, owners, reports, .. } = &self.lost;
        state.members.extend(members.clone());
        for (&shard, owner) in owners {
            if members.contains_key(&owner.value) && state.owner(shard).is_none() {
                state.owners.insert(shard, owner.clone());
                state.reports.extend(reports.get(&shard).map(|report| (shard, report.clone())));
            }
        }
        state
    }

    /// Returns where other nodes reach `node`, if it is missing.
    pub(crate) fn addr(&self, node: &str) -> Option<String> {
        Some(self.lost.members.get(node)?.value.addr.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Kept, Record};

    /// Returns the members that node `a` sees after it has read each list of nodes, which have a local shard each.
    fn seen(reads: &[&[(&str, u32)]]) -> String {
        let (mut missing, mut before) = (Missing::default(), State::default());
        for nodes in reads {
            let mut now = State::default();
            for &(name, shard) in *nodes {
                let value = Record { local_shards: vec![shard], ..Record::default() };
                now.members.insert(name.to_owned(), Kept { value, ..Kept::default() });
            }
            missing.follow("a", &before, &now, Duration::from_secs(600));
            before = now;
        }
        missing.added_to(before).members.into_keys().collect()
    }

    #[test]
    fn a_node_is_kept_only_from_a_common_loss_until_it_or_its_disk_is_back() {
        let (a, b) = (("a", 1), ("b", 2));

        assert_eq!(seen(&[&[a, b], &[a]]), "a");
        assert_eq!(seen(&[&[a, b], &[], &[a]]), "ab");
        assert_eq!(seen(&[&[a, b], &[], &[a], &[], &[a]]), "ab");
        assert_eq!(seen(&[&[a, b], &[], &[a, ("b", 3)], &[a]]), "a");
        assert_eq!(seen(&[&[a, b], &[], &[a, ("c", 2)]]), "ac");
    }
}
