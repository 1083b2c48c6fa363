//! The rule for a node that cannot work, without I/O.
//!
//! A node is **unfit** if it misses the bucket or the leader, and another node that could take its shards does not. It
//! then gives its shards up, takes none, and is not ready. Only a [`Checkup`] counts as evidence, so a node that is dead
//! or idle makes no other one unfit. What all nodes miss makes none unfit.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::state::State;

/// Each pause is so many times as long as the one before it.
const PAUSE_GROWTH: u32 = 5;
/// The longest pause. After as long without one, the next is short again.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// What a node has found out by trying.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkup {
    /// `None` if it has not tried.
    pub(crate) reaches_bucket: Option<bool>,
    /// The members that do not answer it.
    pub(crate) unreached: BTreeSet<String>,
}

impl Checkup {
    pub(crate) fn misses_bucket(&self) -> bool {
        self.reaches_bucket == Some(false)
    }

    pub(crate) fn misses_anything(&self) -> bool {
        self.misses_bucket() || !self.unreached.is_empty()
    }
}

/// Why a node is unfit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause<'a> {
    Bucket,
    /// Calls to or from this node fail. It is the leader, or is better placed than the leader.
    CutOffFrom(&'a str),
}

/// Returns the unfit nodes. One node that takes shards always stays fit.
///
/// If the network is split, the side of the leader goes on. The leader gives way only to a larger side, or if its own side
/// cannot serve. So of two nodes, the leader stays.
pub(crate) fn unfit(state: &State) -> BTreeMap<&str, Cause<'_>> {
    let checkups: BTreeMap<&str, &Checkup> = state.checkups().collect();
    let misses =
        |node: &str, other: &str| checkups.get(node).is_some_and(|its| its.unreached.contains(other));
    let are_linked = |one: &str, other: &str| !misses(one, other) && !misses(other, one);
    let side = |node: &str| checkups.keys().filter(|other| are_linked(node, other)).count();
    let can_take = |node: &str| state.takes_shards(node) || state.is_paused(node);
    let able = checkups.iter().filter(|(node, its)| its.reaches_bucket == Some(true) && can_take(node));
    let able: Vec<&str> = able.map(|(node, _)| *node).collect();
    if able.is_empty() {
        return BTreeMap::new();
    }
    // A leader that says nothing may be dead. Then its lease decides.
    let centre = state.owner(0).and_then(|leader| {
        let can_serve =
            checkups.get(leader)?.reaches_bucket? && able.iter().any(|node| are_linked(node, leader));
        let is_better = |node: &&str| !can_serve || (!are_linked(node, leader) && side(node) > side(leader));
        Some(able.iter().copied().filter(is_better).max_by_key(|node| side(node)).unwrap_or(leader))
    });
    let cause = |node: &str, checkup: &Checkup| match centre {
        _ if checkup.misses_bucket() => Some(Cause::Bucket),
        Some(centre) if !are_linked(node, centre) => Some(Cause::CutOffFrom(centre)),
        _ => None,
    };
    checkups.iter().filter_map(|(node, checkup)| Some((*node, cause(node, checkup)?))).collect()
}

/// Returns true if a node without etcd is unfit. It cannot compare itself with the others, so it must be of no use: it
/// serves no shard, and misses the leader or all other nodes.
pub(crate) fn is_stranded(state: &State, node: &str, checkup: &Checkup, serves_a_shard: bool) -> bool {
    let misses = |other: &str| checkup.unreached.contains(other);
    let misses_all =
        !checkup.unreached.is_empty() && state.members.keys().all(|one| one == node || misses(one));
    !serves_a_shard && (misses_all || state.owner(0).is_some_and(misses))
}

/// What follows from the rule for one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Standing {
    #[default]
    Fit,
    /// It was unfit a while ago, or could not open a shard. It takes no shards yet.
    Paused,
    Unfit,
}

struct Pause {
    why: String,
    length: Duration,
    until: Instant,
}

/// Follows the rule over time, so that shards do not go back and forth. A cause counts only after it has lasted for a
/// lease. When it ends, the node pauses for a lease, and for longer after each relapse.
pub(crate) struct Fitness {
    lease: Duration,
    /// The present cause, and for how long it has been seen.
    cause: Option<(String, Duration)>,
    pause: Option<Pause>,
}

impl Fitness {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, cause: None, pause: None }
    }

    /// Takes in the outcome of a checkup. The one before it was `passed` ago.
    pub(crate) fn note(&mut self, cause: Option<String>, passed: Duration, now: Instant) {
        if let Some(why) = self.why_unfit().filter(|_| cause.is_none()) {
            self.pause(format!("it has just recovered ({why})"), now);
        }
        // The time in which this process stood still is no evidence.
        let seen_for = self.cause.take().map(|(_, time)| time + passed.min(self.lease / 2));
        self.cause = cause.map(|why| (why, seen_for.unwrap_or_default()));
    }

    /// Makes the node take no shards for a while. Shards that fail together count once.
    pub(crate) fn pause(&mut self, why: String, now: Instant) {
        let length = match &self.pause {
            Some(last) if now < last.until => last.length,
            Some(last) if now < last.until + LONGEST_PAUSE => LONGEST_PAUSE.min(last.length * PAUSE_GROWTH),
            _ => self.lease,
        };
        self.pause = Some(Pause { why, length, until: now + length });
    }

    pub(crate) fn why_unfit(&self) -> Option<&str> {
        self.cause.as_ref().filter(|(_, seen_for)| *seen_for >= self.lease).map(|(why, _)| &**why)
    }

    pub(crate) fn why_paused(&self, now: Instant) -> Option<&str> {
        self.pause.as_ref().filter(|pause| now < pause.until).map(|pause| &*pause.why)
    }

    pub(crate) fn standing(&self, now: Instant) -> Standing {
        match (self.why_unfit(), self.why_paused(now)) {
            (Some(_), _) => Standing::Unfit,
            (None, Some(_)) => Standing::Paused,
            (None, None) => Standing::Fit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        plan,
        state::{Kept, Phase, Record},
    };

    const LEASE: Duration = Duration::from_secs(5);
    const SECOND: Duration = Duration::from_secs(1);

    /// Returns ready nodes `a`, `b` and so on, of which `a` leads. Each word says what one node misses: other nodes, and
    /// the bucket as `!`. A node with `.` misses nothing, and one with `?` has made no checkup.
    fn state(words: &str) -> State {
        let mut state = State::default();
        for (name, word) in ('a'..).zip(words.split(' ')) {
            let unreached = word.chars().filter(char::is_ascii_lowercase).map(String::from).collect();
            let checkup = Checkup { reaches_bucket: Some(!word.contains('!')), unreached };
            let checkup = (word != "?").then_some(checkup);
            let value = Record { phase: Phase::Ready, checkup, ..Record::default() };
            state.members.insert(name.into(), Kept { value, ..Kept::default() });
        }
        state.owners.insert(0, Kept { value: "a".to_owned(), ..Kept::default() });
        state
    }

    fn names(state: &State) -> String {
        unfit(state).into_keys().collect()
    }

    #[test]
    fn a_node_is_unfit_only_if_another_has_what_it_misses() {
        for (words, expected, what) in [
            (". . !", "c", "one misses the bucket"),
            ("! . !", "ac", "so does the leader"),
            ("! ! !", "", "all miss the bucket"),
            ("? ? !", "", "the others have not tried"),
            ("? . !", "c", "one of them has"),
            ("c c ab", "c", "one is cut off"),
            ("c . a", "c", "from the leader alone"),
            ("c c .", "c", "it can call, but not be called"),
            (". c b", "", "two miss each other, and not the leader"),
            ("bc a a", "a", "the leader is cut off"),
            (". a a", "a", "it can call, but not be called"),
            ("? a a", "", "it is dead"),
            ("b a", "b", "two nodes are split"),
            ("!b a", "a", "and the leader misses the bucket"),
            ("bc ac ab", "bc", "each is alone"),
            ("cd cd ab ab", "cd", "the sides are equal"),
            ("cde cde ab ab ab", "ab", "the leader's side is smaller"),
        ] {
            assert_eq!(names(&state(words)), expected, "{what}");
        }
    }

    #[test]
    fn no_node_gives_way_to_one_that_takes_no_shards() {
        for (words, drained, expected) in [(". !", "a", ""), ("b a", "a", "a"), ("c c ab", "a", "c")] {
            let mut state = state(words);
            state.drains.insert(drained.to_owned());

            assert_eq!(names(&state), expected, "{words}");
        }
    }

    #[test]
    fn a_paused_node_takes_the_shards_that_an_unfit_one_would_have() {
        let mut state = state("! .");
        for (node, standing) in [("a", Standing::Unfit), ("b", Standing::Paused)] {
            let record = &mut state.members.get_mut(node).unwrap().value;
            (record.phase, record.standing) = (Phase::Joining, standing);
        }
        state.shards.value = 3;

        assert_eq!(names(&state), "a");
        assert_eq!(plan::claims(&state), [(1, "b"), (2, "b")]);
        assert_eq!(plan::hand_overs(&state, "a"), [(0, Some("b"))]);
        assert_eq!(plan::next_owner(&state, "a", 0, None), Some("b"));
    }

    #[test]
    fn whatever_three_nodes_miss_one_stays_fit_and_the_leader_changes_at_most_once() {
        for bits in 0..1 << 9 {
            let word = |(node, misses): (usize, &str)| -> String {
                let chosen = misses.char_indices().filter(|(bit, _)| bits >> (3 * node + bit) & 1 == 1);
                chosen.map(|(_, what)| what).collect()
            };
            let words = Vec::from_iter(["!bc", "!ac", "!ab"].into_iter().enumerate().map(word)).join(" ");
            let mut state = state(&words);
            let first = names(&state);

            assert!(first.len() < 3, "{words}");
            for node in first.chars() {
                state.members.get_mut(&node.to_string()).unwrap().value.phase = Phase::Joining;
            }
            for next in "bc".chars().filter(|next| first.contains('a') && !first.contains(*next)) {
                state.owners.get_mut(&0).unwrap().value = next.into();
                assert!(!names(&state).contains(next), "{words}: {next} gives way too");
            }
        }
    }

    #[test]
    fn cl_22_without_etcd_only_a_node_that_is_of_no_use_is_unfit() {
        for (words, node, serves_a_shard, expected) in [
            ("? ? a", "c", false, true),
            ("? ? a", "c", true, false),
            ("? ? !b", "c", false, false),
            ("bc ? ?", "a", false, true),
            ("b ? ?", "a", false, false),
            ("!", "a", false, false),
        ] {
            let state = state(words);
            let checkup = state.members[node].value.checkup.as_ref().unwrap();

            assert_eq!(is_stranded(&state, node, checkup, serves_a_shard), expected, "{words}");
        }
    }

    #[test]
    fn a_cause_counts_after_it_was_seen_for_a_lease_without_a_break() {
        let standing = |checkups: &str, passed: Duration| {
            let (mut fitness, now) = (Fitness::new(LEASE), Instant::now());
            checkups.chars().for_each(|one| fitness.note((one == '!').then(String::new), passed, now));
            fitness.standing(now)
        };

        assert_eq!(standing("!!!!!.!!!!!", SECOND), Standing::Fit);
        assert_eq!(standing("!!!!!!", SECOND), Standing::Unfit);
        assert_eq!(standing("!!!!!!.", SECOND), Standing::Paused);
        assert_eq!(standing("!!", 100 * LEASE), Standing::Fit);
    }

    #[test]
    fn the_pause_grows_with_each_relapse_and_is_short_again_after_a_quiet_time() {
        let (mut fitness, mut now) = (Fitness::new(LEASE), Instant::now());

        let seconds = [0, 0, 0, 0, 599, 600].map(|quiet| {
            now += quiet * SECOND;
            let begun = now;
            fitness.pause("one shard".to_owned(), now);
            fitness.pause("another".to_owned(), now);
            while fitness.standing(now) == Standing::Paused {
                now += SECOND;
            }
            (now - begun).as_secs()
        });

        assert_eq!(seconds, [5, 25, 125, 600, 600, 5]);
    }
}
