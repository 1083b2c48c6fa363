//! The assignors: pure functions from what members ask for to their targets (KA-90).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Partitions, Topics};

/// A move chooses among so many topics, so that its cost does not grow with the topics.
const CHOICES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::groups) enum Assignor {
    /// Evens out the members' numbers of partitions, and moves as few as it can.
    Uniform,
    /// Gives each member one range of each of its topics. Topics of equal size and subscribers are split alike.
    Range,
}

/// What an assignor knows of a member.
pub(super) struct Wish<'a> {
    pub(super) topics: &'a Topics,
    /// Its last target.
    pub(super) former: &'a Partitions,
}

/// A topic, with the places of its subscribers among the wishes.
#[derive(Default)]
struct Wanted<'a> {
    partitions: i32,
    /// One slice for each list of topics that has it. Members that share a list cost as much as one.
    subscribers: Vec<&'a [usize]>,
}

impl Wanted<'_> {
    fn count(&self) -> usize {
        self.subscribers.iter().map(|some| some.len()).sum()
    }
}

impl Assignor {
    pub(in crate::groups) fn named(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    pub(in crate::groups) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns a target for each wish. Each partition of a wanted topic is in exactly one.
    pub(super) fn assign(self, wishes: &[Wish<'_>]) -> Vec<Partitions> {
        let mut lists = BTreeMap::new();
        for (member, wish) in wishes.iter().enumerate() {
            let address = std::ptr::from_ref(wish.topics).addr();
            lists.entry(address).or_insert_with(|| (wish.topics, Vec::new())).1.push(member);
        }
        let mut topics = BTreeMap::<Uuid, Wanted<'_>>::new();
        for (list, members) in lists.values() {
            for (id, topic) in *list {
                let wanted = topics.entry(*id).or_default();
                // A member that has just joined may know more partitions than the others.
                wanted.partitions = wanted.partitions.max(topic.partitions);
                wanted.subscribers.push(members);
            }
        }
        let mut targets = Targets(wishes.iter().map(|_| Target::default()).collect());
        match self {
            Self::Uniform => {
                targets.keep_and_fill(wishes, &topics);
                while targets.even_out(wishes) {}
            }
            Self::Range => targets.fill_ranges(&topics),
        }
        targets.0.into_iter().map(Target::into_partitions).collect()
    }
}

#[derive(Default)]
struct Target {
    /// The partitions of each topic. Those that the member had before come first, and move last.
    topics: BTreeMap<Uuid, Vec<i32>>,
    load: usize,
    /// The topic of which it last gave a partition away.
    last_moved: Uuid,
}

impl Target {
    fn into_partitions(self) -> Partitions {
        self.topics.into_iter().flat_map(|(id, all)| all.into_iter().map(move |one| (id, one))).collect()
    }
}

struct Targets(Vec<Target>);

impl Targets {
    fn load(&self, member: usize) -> usize {
        self.0.get(member).map_or(0, |target| target.load)
    }

    fn give(&mut self, member: usize, topic: Uuid, partition: i32) {
        if let Some(target) = self.0.get_mut(member) {
            target.topics.entry(topic).or_default().push(partition);
            target.load += 1;
        }
    }

    fn fill_ranges(&mut self, topics: &BTreeMap<Uuid, Wanted<'_>>) {
        for (&id, wanted) in topics {
            let mut partitions = 0..wanted.partitions;
            let mut subscribers = wanted.subscribers.concat();
            subscribers.sort_unstable();
            for (place, &member) in subscribers.iter().enumerate().take(partitions.len()) {
                let count = partitions.len().div_ceil(subscribers.len() - place);
                partitions.by_ref().take(count).for_each(|partition| self.give(member, id, partition));
            }
        }
    }

    /// Leaves each member what it had, and gives each other partition to the subscriber that has least.
    fn keep_and_fill(&mut self, wishes: &[Wish<'_>], topics: &BTreeMap<Uuid, Wanted<'_>>) {
        let mut kept = Partitions::new();
        for (member, wish) in wishes.iter().enumerate() {
            for &(id, partition) in wish.former {
                let exists = topics.get(&id).is_some_and(|wanted| partition < wanted.partitions);
                if exists && wish.topics.contains_key(&id) && kept.insert((id, partition)) {
                    self.give(member, id, partition);
                }
            }
        }
        // Topics with few subscribers leave least choice, so they come first.
        let mut topics: Vec<_> = topics.iter().collect();
        topics.sort_by_cached_key(|(_, wanted)| wanted.count());
        let mut by_load = BinaryHeap::new();
        let mut in_heap: Option<&Wanted<'_>> = None;
        for (&id, wanted) in topics {
            for partition in (0..wanted.partitions).filter(|&one| !kept.contains(&(id, one))) {
                // The first member of each slice tells the slices apart.
                let firsts = || wanted.subscribers.iter().map(|some| some.first());
                if !in_heap.is_some_and(|last| firsts().eq(last.subscribers.iter().map(|some| some.first())))
                {
                    let members = wanted.subscribers.iter().copied().flatten();
                    by_load = members.map(|&member| Reverse((self.load(member), member))).collect();
                    in_heap = Some(wanted);
                }
                let Some(Reverse((load, member))) = by_load.pop() else { break };
                self.give(member, id, partition);
                by_load.push(Reverse((load + 1, member)));
            }
        }
    }

    /// Moves partitions from the members that have most to those that have at least two fewer. Returns true if any has
    /// moved. Each move lowers the sum of the squared loads, so repeated calls end.
    fn even_out(&mut self, wishes: &[Wish<'_>]) -> bool {
        let mut by_load: BTreeSet<_> = (0..self.0.len()).map(|member| (self.load(member), member)).collect();
        let mut has_moved = false;
        // For each pair of members, true if the second has wanted nothing of the first. It is asked again in the next call.
        let mut has_declined = vec![false; wishes.len() * wishes.len()];
        while let Some((load, from)) = by_load.pop_last() {
            let mut lighter = by_load.iter().take_while(|(other, _)| other + 2 <= load);
            let found = lighter.find_map(|&(_, to)| {
                let declined =
                    has_declined.get_mut(from * wishes.len() + to).filter(|declined| !**declined)?;
                let topic = self.topic_to_move(from, to, wishes.get(to)?);
                *declined = topic.is_none();
                Some((to, topic?))
            });
            let Some((to, topic)) = found else { continue };
            let Some(donor) = self.0.get_mut(from) else { continue };
            let Some(partition) = donor.topics.get_mut(&topic).and_then(Vec::pop) else { continue };
            if donor.topics.get(&topic).is_some_and(Vec::is_empty) {
                donor.topics.remove(&topic);
            }
            donor.load -= 1;
            donor.last_moved = topic;
            by_load.remove(&(self.load(to), to));
            self.give(to, topic, partition);
            by_load.extend([(self.load(from), from), (self.load(to), to)]);
            has_moved = true;
        }
        has_moved
    }

    /// Returns the topic that `to` wants and of which `from` has most more. So each topic is spread too.
    fn topic_to_move(&self, from: usize, to: usize, wish: &Wish<'_>) -> Option<Uuid> {
        let theirs = &self.0.get(to)?.topics;
        let donor = self.0.get(from)?;
        let offered = donor.topics.range(donor.last_moved..).chain(donor.topics.range(..donor.last_moved));
        let wanted = offered.filter(|(id, _)| wish.topics.contains_key(id)).take(CHOICES);
        let lead =
            |(id, own): &(&Uuid, &Vec<i32>)| own.len().saturating_sub(theirs.get(id).map_or(0, Vec::len));
        wanted.max_by_key(lead).map(|(id, _)| *id)
    }
}
