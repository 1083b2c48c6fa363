//! Moves of partitions between shards, as the topics' records keep them.
//!
//! The metastore decides each move: one transaction changes the partition's place, and only for the attempt that is
//! still switching. So a late or repeated step of an attempt that has failed changes nothing.

use std::sync::Arc;

use narad_core::identity::{Incarnation, PartitionId};

use serde::{Deserialize, Serialize};

use crate::{LocalStep, Topic, failure::Failure, local, record, writing::Writing};

/// How many moves may be copying or switching at a time.
pub const MAX_RUNNING_MOVES: usize = 2;

/// How far a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MoveState {
    /// It waits for its turn.
    Waiting,
    /// The target copies the partition, which is served meanwhile.
    Copying,
    /// Both shards pause for the last part of the copy.
    Switching,
    /// Its last attempt has failed. Another one follows.
    Blocked,
}

impl MoveState {
    /// Returns its name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Copying => "copying",
            Self::Switching => "switching",
            Self::Blocked => "blocked",
        }
    }

    /// Returns true while an attempt runs.
    pub fn is_running(self) -> bool {
        matches!(self, Self::Copying | Self::Switching)
    }
}

/// A move that was ordered and is not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Move {
    /// The version of the metadata at which it was ordered.
    pub ordered_at: u64,
    /// The partition that moves.
    pub partition: PartitionId,
    /// The shard that gets it.
    pub to: u32,
    /// How far the move is.
    pub state: MoveState,
    /// The number that the target has drawn for its last attempt.
    pub attempt: u64,
    /// Why it is blocked.
    pub error: Option<String>,
}

/// A change of a topic's moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum MoveStep {
    /// Each partition is to go to this shard. Its own shard cancels its move. Refused while one of them is switching.
    Order(Vec<(PartitionId, u32)>),
    /// Cancels the move of a partition to this shard. Refused if there is none, and while it is switching.
    Abort { partition: PartitionId, to: u32 },
    /// Begins an attempt, which ends the one before. Refused while too many other moves run.
    Begin { partition: PartitionId, to: u32, attempt: u64 },
    /// The attempt is about to pause the shards.
    Switch { attempt: u64 },
    /// Changes the partition's place.
    Finish { attempt: u64, has_default_group: bool },
    /// Ends the attempt, unless it has finished.
    Fail { attempt: u64, reason: String },
    /// Changes what the topic has in local shards.
    Local(LocalStep),
}

/// Takes a step. Returns false if it is refused.
pub(super) fn step(
    transaction: &Writing<'_>,
    name: &str,
    id: Incarnation,
    step: &MoveStep,
) -> Result<bool, Failure> {
    let mut topics = transaction.topics()?;
    let mut topic = topics.expect(name, id)?;
    let mut running = 0;
    if matches!(step, MoveStep::Begin { .. }) {
        for other in record::scan(&*topics, None)? {
            running += other?.moves.iter().filter(|one| one.state.is_running()).count();
        }
    }
    if step.apply(&mut topic, transaction.version(), running).is_none() {
        return Ok(false);
    }
    // Only a new place concerns those who follow the topic's version.
    if matches!(step, MoveStep::Finish { .. }) {
        topics.put(&mut topic)?;
    } else {
        topics.insert(&topic)?;
    }
    Ok(true)
}

impl MoveStep {
    /// Returns `None` if the step is refused. `topic` must not be stored then.
    fn apply(&self, topic: &mut Topic, version: u64, running: usize) -> Option<()> {
        match *self {
            Self::Order(ref places) => {
                return places.iter().try_for_each(|&(partition, to)| order(topic, partition, to, version));
            }
            Self::Abort { partition, to } => {
                topic.moves.iter().find(|one| (one.partition, one.to) == (partition, to))?;
                return order(topic, partition, topic.shard_of(partition), version);
            }
            Self::Begin { partition, to, attempt } => {
                let one = topic.moves.iter_mut().find(|one| (one.partition, one.to) == (partition, to));
                let one = one.filter(|one| one.state.is_running() || running < MAX_RUNNING_MOVES)?;
                (one.state, one.attempt, one.error) = (MoveState::Copying, attempt, None);
            }
            Self::Switch { attempt } => running_attempt(topic, attempt)?.state = MoveState::Switching,
            Self::Finish { attempt, has_default_group } => {
                let one = running_attempt(topic, attempt).filter(|one| one.state == MoveState::Switching)?;
                let (partition, to) = (one.partition, one.to);
                let from = topic.shard_of(partition);
                topic.moves.retain(|one| one.partition != partition);
                Arc::make_mut(&mut topic.moved).insert(partition, to);
                *Arc::make_mut(&mut topic.times_moved).entry(partition).or_default() += 1;
                topic.has_default_group |= has_default_group;
                if topic.places.is_empty() {
                    topic.places = [0].into();
                }
                if local::is_local_shard(from) {
                    local::finish_move(topic, partition, from);
                }
            }
            Self::Local(ref step) => return step.apply(topic, version),
            Self::Fail { attempt, ref reason } => {
                let one = running_attempt(topic, attempt)?;
                (one.state, one.error) = (MoveState::Blocked, Some(reason.clone()));
            }
        }
        Some(())
    }
}

fn running_attempt(topic: &mut Topic, attempt: u64) -> Option<&mut Move> {
    topic.moves.iter_mut().find(|one| one.attempt == attempt && one.state.is_running())
}

pub(super) fn order(topic: &mut Topic, partition: PartitionId, to: u32, version: u64) -> Option<()> {
    match topic.moves.iter().find(|one| one.partition == partition) {
        Some(known) if known.to == to => return Some(()),
        Some(known) if known.state == MoveState::Switching => return None,
        _ => topic.moves.retain(|one| one.partition != partition),
    }
    if to != topic.shard_of(partition) {
        let state = MoveState::Waiting;
        topic.moves.push(Move { ordered_at: version, partition, to, state, attempt: 0, error: None });
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TopicName, TopicSettings};

    const PARTITION: PartitionId = PartitionId(1);

    /// Returns a topic whose partition 1 is to go to shard 2.
    fn ordered() -> Topic {
        let mut topic =
            Topic::new(TopicName::new("t").unwrap(), Incarnation::new(1), TopicSettings::default(), 0);
        topic.settings.partitions = 3;
        assert!(takes(&mut topic, MoveStep::Order(vec![(PARTITION, 2)])));
        topic
    }

    fn takes(topic: &mut Topic, step: MoveStep) -> bool {
        step.apply(topic, 1, 0).is_some()
    }

    fn begin(attempt: u64) -> MoveStep {
        MoveStep::Begin { partition: PARTITION, to: 2, attempt }
    }

    fn finish(attempt: u64) -> MoveStep {
        MoveStep::Finish { attempt, has_default_group: false }
    }

    #[test]
    fn cl_19_only_the_attempt_that_is_switching_changes_the_place() {
        let mut topic = ordered();
        assert!(takes(&mut topic, begin(7)) && !takes(&mut topic, finish(7)));
        assert!(takes(&mut topic, MoveStep::Switch { attempt: 7 }));
        assert!(takes(&mut topic, MoveStep::Fail { attempt: 7, reason: String::new() }));
        assert!(!takes(&mut topic, MoveStep::Switch { attempt: 7 }) && !takes(&mut topic, finish(7)));
        assert!(takes(&mut topic, begin(8)) && takes(&mut topic, MoveStep::Switch { attempt: 8 }));
        assert!(!takes(&mut topic, finish(7)) && !takes(&mut topic, MoveStep::Order(vec![(PARTITION, 0)])));
        assert_eq!(topic.shards(), [0]);

        assert!(takes(&mut topic, finish(8)));

        assert_eq!((topic.shard_of(PARTITION), topic.shards(), topic.moves.len()), (2, vec![0, 2], 0));
        assert_eq!(record::decode("t", &record::encode(&topic).unwrap()).unwrap(), topic);
    }

    #[test]
    fn cl_19_a_third_move_does_not_begin() {
        assert_eq!(begin(7).apply(&mut ordered(), 1, 2), None);
        assert_eq!(begin(7).apply(&mut ordered(), 1, 1), Some(()));
    }
}
