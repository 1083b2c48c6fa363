//! Decides which node should get which shard. All nodes reach the same decisions from the same keys, so each can carry
//! out its own part.
//!
//! Each shard has a weight. A balancing hand-over brings the weights of two nodes closer, so the shards come to rest
//! while the weights stay. A margin and a time of rest keep a changing load from sending them back and forth.

use std::collections::BTreeMap;

use crate::{
    fitness,
    state::{Phase, State},
};

/// So many partitions weigh as much as an empty shard.
const PARTITIONS: u64 = 16;
/// So much [load](crate::state::Report::load) weighs as much as an empty shard.
const LOAD: u64 = 1000;
/// A hand-over must gain more than this part of what load and partitions weigh at the node that gives.
const MARGIN: u64 = 8;

fn weight(state: &State, shard: u32) -> u64 {
    let report = state.last_report(shard);
    1 + report.partitions / PARTITIONS + report.load / LOAD
}

fn shards_of<'a>(state: &'a State, node: &'a str) -> impl Iterator<Item = u32> + 'a {
    state.owners.iter().filter(move |(_, owner)| owner.value == node).map(|(&shard, _)| shard)
}

/// The nodes that take shards, each with the weight of those that it owns.
struct Takers<'a>(BTreeMap<&'a str, u64>);

impl<'a> Takers<'a> {
    fn of(state: &'a State, takes: impl Fn(&str, Phase) -> bool) -> Self {
        let names = state
            .members
            .iter()
            .filter(|(name, member)| takes(name, member.value.phase))
            .map(|(name, _)| &**name);
        Self(
            names
                .map(|name| (name, shards_of(state, name).map(|shard| weight(state, shard)).sum()))
                .collect(),
        )
    }

    /// Returns the nodes that may be handed a shard.
    fn willing(state: &'a State) -> Self {
        let unfit = fitness::unfit(state);
        Self::of(state, |name, _| state.takes_shards(name) && !unfit.contains_key(name))
    }

    /// Returns the nodes that may be handed a shard of `node`. Paused ones are better than one that is unfit.
    fn after(state: &'a State, node: &str) -> Self {
        let willing = Self::willing(state);
        if !willing.0.is_empty() || !state.is_unfit(node) {
            return willing;
        }
        let unfit = fitness::unfit(state);
        Self::of(state, |name, _| state.is_paused(name) && !unfit.contains_key(name))
    }

    /// Gives a shard to the node that an operator has chosen, or else to the lightest.
    fn give(&mut self, state: &State, shard: u32) -> Option<&'a str> {
        let chosen = state.places.get(&shard);
        let (name, load) = self
            .0
            .iter_mut()
            .min_by_key(|(name, load)| (chosen.is_none_or(|chosen| chosen != **name), **load))?;
        *load += weight(state, shard);
        Some(name)
    }
}

/// Returns each shard without an owner, with the node that should claim it. Nodes that are joining or draining claim
/// shards only if no other can.
pub(crate) fn claims(state: &State) -> Vec<(u32, &str)> {
    let choices = [
        Takers::willing(state),
        Takers::of(state, |name, phase| {
            phase == Phase::Joining && !state.drains.contains(name) && !state.is_unfit(name)
        }),
        Takers::of(state, |_, phase| phase != Phase::Leaving),
    ];
    let Some(mut takers) = choices.into_iter().find(|takers| !takers.0.is_empty()) else { return Vec::new() };
    let free = (0..state.shards.value).filter(|shard| state.owner(*shard).is_none());
    free.filter_map(|shard| Some((shard, takers.give(state, shard)?))).collect()
}

/// Returns the shards that `node` should give away now, each with its next owner. A node that stops gives them up even if
/// there is none.
pub(crate) fn hand_overs<'a>(state: &'a State, node: &str) -> Vec<(u32, Option<&'a str>)> {
    let mut takers = Takers::after(state, node);
    let mut own: Vec<u32> = shards_of(state, node).collect();
    let is_leaving = state.members.get(node).is_some_and(|member| member.value.phase == Phase::Leaving);
    let is_unfit = state.is_unfit(node);
    if is_leaving || is_unfit || state.drains.contains(node) {
        takers.0.remove(node);
        // Shard 0 goes last: the next owners of the others need the leader. An unfit one is of no use to them.
        if own.len() > 1 && !is_unfit {
            own.retain(|&shard| shard != 0);
        }
        let all = own.into_iter().map(|shard| (shard, takers.give(state, shard)));
        return all.filter(|(_, next)| is_leaving || next.is_some()).collect();
    }
    let chosen = |shard: &u32| takers.0.get_key_value(&**state.places.get(shard)?).map(|(name, _)| *name);
    if let Some(shard) = own.iter().find(|shard| chosen(shard).is_some_and(|chosen| chosen != node)) {
        return vec![(*shard, chosen(shard))];
    }
    let step = next_step(state, &takers).filter(|(shard, _)| own.contains(shard));
    step.map(|(shard, next)| (shard, Some(next))).into_iter().collect()
}

/// Returns the one hand-over that evens the nodes out best, if any does. It waits until every shard is served, and so for
/// the hand-over before it. It also waits while the nodes miss the bucket.
fn next_step<'a>(state: &State, takers: &Takers<'a>) -> Option<(u32, &'a str)> {
    if (0..state.shards.value).any(|shard| state.served(shard).is_none())
        || state.checkups().any(|(node, checkup)| checkup.misses_bucket() && takers.0.contains_key(node))
    {
        return None;
    }
    let count = |node| shards_of(state, node).count() as u64;
    let is_rested = |node| shards_of(state, node).all(|shard| state.last_report(shard).is_rested);
    let (&lightest, &least) = takers.0.iter().min_by_key(|(_, load)| **load)?;
    let (fewest, may_take) = (count(lightest), is_rested(lightest));
    let mut best = None;
    for (&node, &load) in &takers.0 {
        let count = count(node);
        // A node that has just joined must not wait for its share.
        if count <= fewest + 1 && !(may_take && is_rested(node)) {
            continue;
        }
        for shard in shards_of(state, node).filter(|shard| !state.places.contains_key(shard)) {
            let weight = weight(state, shard);
            let gain = load.saturating_sub(least + weight);
            if gain > (load - count) / MARGIN {
                // The sum of the squares of the nodes' weights falls by twice this product.
                best = best.max(Some((gain.saturating_mul(weight), shard)));
            }
        }
    }
    best.map(|(_, shard)| (shard, lightest))
}

/// Returns the next owner of a shard that `node` has closed: `wanted`, if that still takes shards.
pub(crate) fn next_owner<'a>(
    state: &'a State,
    node: &str,
    shard: u32,
    wanted: Option<&str>,
) -> Option<&'a str> {
    let mut takers = Takers::after(state, node);
    takers.0.remove(node);
    wanted
        .and_then(|wanted| takers.0.get_key_value(wanted))
        .map(|(name, _)| *name)
        .or_else(|| takers.give(state, shard))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fitness::Standing;
    use crate::{
        fitness::Checkup,
        state::{Kept, Record, Report},
    };

    /// `owners` has a letter for each shard, or a dash. All `members` are ready.
    fn state(members: &str, owners: &str) -> State {
        let mut state = State::default();
        state.shards.value = owners.len() as u32;
        let ready = Kept { value: Record { phase: Phase::Ready, ..Record::default() }, ..Kept::default() };
        state.members = members.chars().map(|name| (name.to_string(), ready.clone())).collect();
        let owned = (0..).zip(owners.chars()).filter(|(_, name)| *name != '-');
        state.owners =
            owned.map(|(shard, name)| (shard, Kept { value: name.to_string(), ..Kept::default() })).collect();
        let value = Report { epoch: Some(1), is_rested: true, ..Report::default() };
        state.reports =
            (0..state.shards.value).map(|shard| (shard, Kept { value, lease: 0, revision: 1 })).collect();
        state
    }

    fn report(state: &mut State, shard: u32) -> &mut Report {
        &mut state.reports.get_mut(&shard).unwrap().value
    }

    fn with_loads(mut state: State, loads: &[u64]) -> State {
        (0..).zip(loads).for_each(|(shard, load)| report(&mut state, shard).load = load * LOAD);
        state
    }

    fn set_phase(state: &mut State, node: &str, phase: Phase) {
        state.members.get_mut(node).unwrap().value.phase = phase;
    }

    fn set_bucket(state: &mut State, node: &str, is_reached: bool) {
        let checkup = Checkup { reaches_bucket: Some(is_reached), ..Checkup::default() };
        state.members.get_mut(node).unwrap().value.checkup = Some(checkup);
    }

    /// Carries out all hand-overs, and returns the owners and how many there were.
    fn settle(mut state: State) -> (String, usize) {
        for count in 0..100 {
            let all = state.members.keys().flat_map(|node| hand_overs(&state, node));
            let Some((shard, next)) = all.map(|(shard, next)| (shard, next.unwrap().to_owned())).next()
            else {
                return (state.owners.values().map(|owner| &*owner.value).collect(), count);
            };
            state.owners.get_mut(&shard).unwrap().value = next;
        }
        panic!("the shards never rest");
    }

    #[test]
    fn cl_12_the_shards_of_a_dead_node_go_to_the_emptiest_ones() {
        assert_eq!(claims(&state("ab", "-aa-b-")), [(0, "b"), (3, "a"), (5, "b")]);
    }

    #[test]
    fn nodes_that_join_or_drain_claim_only_if_no_other_can() {
        let mut state = state("abc", "-");
        state.drains.insert("a".to_owned());
        set_phase(&mut state, "b", Phase::Joining);
        for (leaving, claimer) in [("c", "c"), ("b", "b"), ("a", "a")] {
            assert_eq!(claims(&state), [(0, claimer)]);
            set_phase(&mut state, leaving, Phase::Leaving);
        }
        assert_eq!(claims(&state), []);
    }

    #[test]
    fn cl_15_a_new_node_gets_its_share_with_one_hand_over_at_a_time() {
        let joined = state("abc", "aaabbb");
        assert_eq!(joined.members.keys().flat_map(|node| hand_overs(&joined, node)).count(), 1);
        assert_eq!(settle(joined), ("aacbbc".to_owned(), 2));
        assert_eq!(settle(state("abcd", "aabbcc")), ("aabbcd".to_owned(), 1));
        assert_eq!(hand_overs(&state("ab", "aaa-"), "a"), []);
    }

    #[test]
    fn cl_15_busy_shards_and_those_with_many_partitions_go_to_different_nodes() {
        assert_eq!(settle(with_loads(state("ab", "aabb"), &[50, 50, 0, 0])), ("abbb".to_owned(), 1));
        assert_eq!(claims(&with_loads(state("ab", "abb-"), &[50, 0, 0, 0])), [(3, "b")]);
        let mut large = state("ab", "aabb");
        (0..2).for_each(|shard| report(&mut large, shard).partitions = 200);
        assert_eq!(settle(large), ("abbb".to_owned(), 1));
    }

    #[test]
    fn cl_15_no_shard_goes_for_a_small_gain_or_while_another_is_on_its_way() {
        assert_eq!(settle(with_loads(state("ab", "aabb"), &[50, 2, 24, 24])).1, 0);
        assert_eq!(settle(with_loads(state("ab", "ab"), &[500, 0])).1, 0);
        let mut joined = state("abc", "aaabbb");
        report(&mut joined, 0).epoch = None;
        assert_eq!(settle(joined).1, 0);
    }

    #[test]
    fn cl_15_only_a_node_with_too_few_shards_gets_one_before_the_rest_is_over() {
        for (owners, shard, hand_overs) in [("aabb", 0, 0), ("aabb", 3, 0), ("aaaa", 0, 1)] {
            let mut state = with_loads(state("ab", owners), &[50, 50, 0, 0]);
            report(&mut state, shard).is_rested = false;
            assert_eq!(settle(state).1.min(1), hand_overs, "{owners}, shard {shard} is new");
        }
    }

    #[test]
    fn cl_15_the_shards_come_to_rest_under_any_load() {
        for number in 0..4_usize.pow(6) {
            let loads = [0, 1, 2, 3, 4, 5].map(|shard| [0, 1, 7, 40][(number >> (2 * shard)) & 3]);
            let (owners, hand_overs) = settle(with_loads(state("abc", "aaabbb"), &loads));
            assert!(owners.contains('c') && hand_overs <= 6, "{loads:?}: {owners} after {hand_overs}");
        }
    }

    #[test]
    fn cl_15_a_shard_that_was_placed_by_hand_stays_until_its_node_is_drained() {
        let mut state = state("ab", "aabb");
        state.places = [0, 1, 2].map(|shard| (shard, "b".to_owned())).into();
        assert_eq!(settle(state.clone()).0, "bbba");
        state.drains.insert("b".to_owned());
        assert_eq!(settle(state).0, "aaaa");
    }

    #[test]
    fn a_node_without_the_bucket_gets_no_shard_and_gives_all_away_at_once_when_it_is_unfit() {
        let mut state = state("abc", "aaab-");
        set_bucket(&mut state, "a", false);
        set_bucket(&mut state, "b", true);
        set_bucket(&mut state, "c", false);
        assert_eq!(claims(&state), [(4, "b")]);
        assert_eq!(hand_overs(&state, "a"), []);

        state.members.get_mut("a").unwrap().value.standing = Standing::Unfit;

        assert_eq!(hand_overs(&state, "a"), [0, 1, 2].map(|shard| (shard, Some("b"))));
    }

    #[test]
    fn nothing_is_balanced_while_all_nodes_miss_the_bucket() {
        let mut state = state("ab", "aaaa");
        set_bucket(&mut state, "a", false);
        set_bucket(&mut state, "b", false);

        assert_eq!(settle(state).1, 0);
    }

    #[test]
    fn cl_18_a_node_that_stops_gives_shard_0_away_last_and_takes_none() {
        let mut all = state("abc", "aaabc");
        set_phase(&mut all, "a", Phase::Leaving);
        assert_eq!(hand_overs(&all, "a"), [(1, Some("b")), (2, Some("c"))]);
        assert_eq!(next_owner(&all, "b", 3, Some("a")), Some("c"));

        let mut alone = state("a", "a");
        alone.drains.insert("a".to_owned());
        assert_eq!(hand_overs(&alone, "a"), []);
        set_phase(&mut alone, "a", Phase::Leaving);
        assert_eq!(hand_overs(&alone, "a"), [(0, None)]);
    }
}
