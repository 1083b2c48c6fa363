//! Property tests: compare random histories of waiting messages, including restarts, with a simple model that keeps one
//! state for each offset.

use std::collections::BTreeMap;

use narad_core::internal::{ConsumerPosition, testkit::all_seeds};
use proptest::prelude::*;

use super::{
    super::{Facts, decode},
    *,
};

const IN_FLIGHT: u32 = 100;
const LEASE: u64 = 10;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Leases the next message and delivers it, unless it has to wait.
    Consume,
    Ack(usize),
    GiveBack(usize, Option<i64>),
    /// Gives a message back that no consumer got.
    Release(usize),
    Reject(usize, bool),
    /// Moves dead messages, or tries to.
    Bury(bool),
    Pass(u64),
    Grow(u32),
    /// Restarts the process; true for a clean shutdown.
    Restart(bool),
    Skip(u32, u32),
    Jump(u32),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => Just(Step::Consume),
        4 => any::<usize>().prop_map(Step::Ack),
        2 => (any::<usize>(), proptest::option::of(0i64..30)).prop_map(|(n, after)| Step::GiveBack(n, after)),
        1 => any::<usize>().prop_map(Step::Release),
        1 => (any::<usize>(), any::<bool>()).prop_map(|(n, moves)| Step::Reject(n, moves)),
        1 => any::<bool>().prop_map(Step::Bury),
        3 => (1u64..12).prop_map(Step::Pass),
        3 => (1u32..5).prop_map(Step::Grow),
        1 => any::<bool>().prop_map(Step::Restart),
        1 => (0u32..30, 1u32..4).prop_map(|(from, len)| Step::Skip(from, len)),
        1 => (1u32..3).prop_map(Step::Jump),
    ];
    proptest::collection::vec(step, 1..150)
}

/// What the model knows of an unsettled message.
#[derive(Debug, Clone, Copy, Default)]
struct Known {
    deliveries: u32,
    /// Not before this time.
    until: i64,
    /// The end of its lease.
    leased_until: Option<u64>,
    dead: bool,
}

struct Model {
    queue: PartitionQueue,
    unsettled: BTreeMap<u32, Known>,
    end: u32,
    oldest: u32,
    /// The time in seconds. The wall clock has the same value in milliseconds.
    now: u64,
    most: u32,
    ordered: bool,
    most_in_full: usize,
    facts: Arc<Facts>,
}

fn at(offset: u32) -> Offset {
    offset.into()
}

/// Every fifth message has no key. Every fourth has a delivery time (see `due`).
fn key(offset: u32) -> Option<u64> {
    (!offset.is_multiple_of(5)).then_some(u64::from(offset % 3))
}

fn due(offset: u32) -> i64 {
    if offset % 4 == 1 { i64::from(offset) * 2 } else { 0 }
}

impl Model {
    fn new(most: u32, ordered: bool, most_in_full: usize, facts: &Arc<Facts>) -> Self {
        let queue =
            PartitionQueue::restore(&Default::default(), &ConsumerPosition::default(), at(0), at(0)).0;
        let mut model = Self {
            queue,
            unsettled: BTreeMap::new(),
            end: 0,
            oldest: 0,
            now: 0,
            most,
            ordered,
            most_in_full,
            facts: Arc::clone(facts),
        };
        model.set_up();
        model
    }

    fn set_up(&mut self) {
        self.queue.most_in_full = self.most_in_full;
        self.queue.share(&self.facts);
        self.queue.set_limit(true, self.most);
    }

    /// Consumes everything that is left, and checks that nothing is lost.
    fn finish(&mut self) -> Result<(), TestCaseError> {
        self.now += 1000;
        self.expire();
        for _ in 0..10_000 {
            self.bury_all(true)?;
            if self.consume()?.is_none() {
                break;
            }
            while self.leased(0).is_some() {
                self.run(Step::Ack(0))?;
            }
        }
        prop_assert!(self.unsettled.is_empty(), "never delivered: {:?}", self.unsettled);
        Ok(())
    }

    fn clock(&self) -> Duration {
        Duration::from_secs(self.now)
    }

    fn unix_ms(&self) -> i64 {
        i64::try_from(self.now).unwrap()
    }

    /// Ends leases that are over.
    fn expire(&mut self) {
        for known in self.unsettled.values_mut() {
            if known.leased_until.is_some_and(|until| until <= self.now) {
                known.leased_until = None;
                known.dead = self.most > 0 && known.deliveries >= self.most;
            }
        }
    }

    fn leased(&self, n: usize) -> Option<u32> {
        let leased: Vec<u32> = self
            .unsettled
            .iter()
            .filter(|(_, known)| known.leased_until.is_some())
            .map(|(&at, _)| at)
            .collect();
        leased.get(n.checked_rem(leased.len())?).copied()
    }

    fn consume(&mut self) -> Result<Option<u32>, TestCaseError> {
        let now = Now::at(self.unix_ms());
        self.queue.recall(now);
        self.queue.pass_known(|| now);
        let Some(offset) = self.queue.take_out_of_turn(self.clock(), at(self.end), IN_FLIGHT, 7) else {
            return Ok(None);
        };
        let number = u32::try_from(offset.get()).unwrap();
        let known = self.unsettled.get(&number).copied();
        let known = known.ok_or_else(|| TestCaseError::fail(format!("{number} was settled")))?;
        prop_assert!(!known.dead && known.leased_until.is_none(), "{}: {:?}", number, known);
        prop_assert!(known.until <= self.unix_ms(), "{} comes early: {:?}", number, known);
        if self.ordered
            && let Some(key_here) = key(number)
        {
            let mut earlier = self.unsettled.range(..number);
            let is_first = !earlier.any(|(&other, _)| key(other) == Some(key_here));
            prop_assert_eq!(self.queue.keep_order(offset, 7, key_here), Ok(is_first));
            if !is_first {
                return Ok(Some(number));
            }
        }
        if due(number) > self.unix_ms() {
            self.queue.postpone(offset, 7, Due::Wall(due(number))).unwrap();
            // A parked message is read again after a restart, and postponed again.
            if self.queue.unsettled.get(offset).is_some() {
                self.unsettled.get_mut(&number).unwrap().until = due(number);
            }
            return Ok(Some(number));
        }
        let count = self.queue.deliver(offset, 7, self.clock(), Duration::from_secs(LEASE)).unwrap();
        let now = self.now;
        let known = self.unsettled.get_mut(&number).unwrap();
        known.deliveries += 1;
        known.leased_until = Some(now + LEASE);
        prop_assert_eq!(count, known.deliveries);
        prop_assert!(self.most == 0 || count <= self.most, "{} was delivered {} times", number, count);
        Ok(Some(number))
    }

    fn release(&mut self, offset: u32, until: i64) {
        let most = self.most;
        let known = self.unsettled.get_mut(&offset).unwrap();
        (known.leased_until, known.until) = (None, until);
        known.dead = most > 0 && known.deliveries >= most;
    }

    fn run(&mut self, step: Step) -> Result<(), TestCaseError> {
        self.expire();
        let now = self.clock();
        match step {
            Step::Consume => drop(self.consume()?),
            Step::Ack(n) => {
                if let Some(offset) = self.leased(n) {
                    self.queue.ack(at(offset), 7, now).unwrap();
                    self.unsettled.remove(&offset);
                }
            }
            Step::GiveBack(n, after) => {
                if let Some(offset) = self.leased(n) {
                    let until = after.map(|after| self.unix_ms() + after);
                    self.queue.release(at(offset), 7, now, until.map(Due::Steady), None).unwrap();
                    self.release(offset, until.unwrap_or(0));
                }
            }
            Step::Release(n) => {
                if let Some(offset) = self.leased(n) {
                    self.queue.undeliver(at(offset), 7, now).unwrap();
                    let known = self.unsettled.get_mut(&offset).unwrap();
                    (known.leased_until, known.deliveries) = (None, known.deliveries - 1);
                }
            }
            Step::Reject(n, is_moved) => {
                if let Some(offset) = self.leased(n) {
                    self.queue.reject(at(offset), 7, now, &"why".into()).unwrap();
                    self.unsettled.get_mut(&offset).unwrap().leased_until = None;
                    self.unsettled.get_mut(&offset).unwrap().dead = true;
                    self.moved(at(offset), is_moved);
                }
            }
            Step::Bury(is_moved) => self.bury_all(is_moved)?,
            Step::Pass(by) => self.now += by,
            Step::Grow(by) => {
                self.unsettled.extend((self.end..self.end + by).map(|offset| (offset, Known::default())));
                self.end += by;
            }
            Step::Restart(in_order) => self.restart(in_order)?,
            Step::Skip(from, len) => {
                let to = (from + len).min(self.end);
                self.queue.skip(at(from)..at(to), now);
                self.unsettled
                    .retain(|&offset, known| known.leased_until.is_some() || !(from..to).contains(&offset));
            }
            Step::Jump(by) => {
                self.oldest = (self.oldest + by).min(self.end);
                let kept = self.unsettled.split_off(&self.oldest);
                let lost = std::mem::replace(&mut self.unsettled, kept).len();
                prop_assert_eq!(self.queue.jump_to(at(self.oldest)), lost as u64);
            }
        }
        let first = self.unsettled.first_key_value().map_or(self.end, |(&first, _)| first);
        prop_assert_eq!(self.queue.acked_ahead(), u64::from(self.end - first) - self.unsettled.len() as u64);
        prop_assert_eq!(self.queue.frontier(), first.checked_sub(1).map(at), "after {:?}", step);
        Ok(())
    }

    fn moved(&mut self, offset: Offset, is_moved: bool) {
        if is_moved {
            self.queue.moved(offset);
            self.unsettled.remove(&u32::try_from(offset.get()).unwrap());
        } else {
            self.queue.not_moved(offset);
        }
    }

    fn bury_all(&mut self, is_moved: bool) -> Result<(), TestCaseError> {
        self.queue.expire(self.clock());
        let mut dead = Vec::new();
        while let Some((offset, deliveries, _)) = self.queue.take_dead() {
            let known =
                self.unsettled.get(&u32::try_from(offset.get()).unwrap()).copied().unwrap_or_default();
            prop_assert!(known.dead, "{} is not dead: {:?}", offset, known);
            prop_assert_eq!(deliveries, known.deliveries);
            dead.push(offset);
        }
        prop_assert_eq!(dead.len(), self.unsettled.values().filter(|known| known.dead).count());
        dead.into_iter().for_each(|offset| self.moved(offset, is_moved));
        Ok(())
    }

    /// Simulates a restart. A clean shutdown keeps all state except the leases.
    fn restart(&mut self, in_order: bool) -> Result<(), TestCaseError> {
        let saved = self.queue.save(in_order, Now::at(self.unix_ms()));
        let text = serde_json::to_vec(&saved).unwrap();
        let saved: Option<super::super::SavedQueue> = serde_json::from_slice(&text).unwrap();
        let (saved, position) = (saved.unwrap_or_default(), self.queue.position());
        let (queue, recovery) = PartitionQueue::restore(&saved, &position, at(self.oldest), at(self.end));
        prop_assert_eq!(recovery, Default::default());
        self.queue = queue;
        self.set_up();
        for (&offset, known) in &mut self.unsettled {
            known.leased_until = None;
            let deliveries = self.queue.unsettled.get(at(offset)).map_or(0, |message| message.deliveries);
            prop_assert!(deliveries <= known.deliveries, "{} was delivered {:?}", offset, known);
            prop_assert!(!in_order || deliveries == known.deliveries, "{}: {:?}", offset, known);
            known.deliveries = deliveries;
            let was_dead = known.dead || self.most > 0 && deliveries >= self.most;
            known.dead = self.queue.is_dead(at(offset));
            prop_assert!(!in_order || known.dead == was_dead, "{}: {:?}", offset, known);
        }
        Ok(())
    }
}

#[test]
fn a_rejected_message_comes_again_if_the_dead_letter_topic_is_gone() {
    for is_restored in [false, true] {
        let mut queue = PartitionQueue::from_start(at(0));
        queue.take(Duration::ZERO, at(1), IN_FLIGHT, 7).unwrap();
        queue.reject(at(0), 7, Duration::ZERO, &"why".into()).unwrap();

        if is_restored {
            let saved = queue.save(false, Now::at(0)).unwrap();
            queue = PartitionQueue::restore(&saved, &ConsumerPosition::default(), at(0), at(1)).0;
            queue.set_limit(false, 0);
        } else {
            queue.not_moved(at(0));
        }

        assert_eq!(queue.take(Duration::ZERO, at(1), IN_FLIGHT, 8), Some(at(0)), "restored: {is_restored}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if all_seeds() { 600 } else { 150 },
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_message_is_delivered_in_time_and_none_is_lost(
        steps in steps(),
        most in 0u32..4,
        ordered: bool,
        most_in_full in prop_oneof![0..4_usize, Just(1000)],
    ) {
        let mut model = Model::new(most, ordered, most_in_full, &Arc::default());
        for step in steps {
            model.run(step)?;
        }

        model.finish()?;
    }

    #[test]
    fn stored_changes_add_up_to_the_whole_state(
        steps in steps(),
        most in 0u32..4,
        ordered: bool,
        most_in_full in prop_oneof![0..4_usize, Just(1000)],
        failures in 0u32..7,
        period in 1..4_usize,
    ) {
        let mut model = Model::new(most, ordered, most_in_full, &Arc::default());
        let mut stored = Vec::new();
        let failing = (0..failures).flat_map(|_| [Step::Consume, Step::GiveBack(0, None)]);
        for (index, step) in [Step::Grow(1)].into_iter().chain(failing).chain(steps).enumerate() {
            model.run(step)?;
            if index % period > 0 {
                continue;
            }
            let now = Now::at(model.unix_ms());
            model.queue.always_save();
            let whole = model.queue.save(false, now).unwrap();
            let next = model.queue.save_changes(now).unwrap_or_else(|| whole.clone());
            model.queue.unsettled.touched.get_or_insert_default();
            stored.extend(serde_json::to_vec(&BTreeMap::from([(0, next)])).unwrap());

            prop_assert_eq!(decode(&stored).unwrap().remove(&0), Some(whole), "after {:?}", step);
        }

        model.finish()?;
    }

    #[test]
    fn groups_that_share_their_parked_messages_get_each_of_them(
        steps in (steps(), steps()),
        ordered: bool,
        most_in_full in 0..3_usize,
    ) {
        let facts = Arc::default();
        let mut models = [0, 1].map(|_| Model::new(2, ordered, most_in_full, &facts));
        for (first, second) in steps.0.into_iter().zip(steps.1) {
            for (index, step) in [first, second].into_iter().enumerate() {
                match step {
                    // No group can read, and so park, what another one has to skip.
                    Step::Skip(..) => {}
                    Step::Grow(_) => models.iter_mut().try_for_each(|model| model.run(step))?,
                    _ => models[index].run(step)?,
                }
            }
        }

        models.iter_mut().try_for_each(Model::finish)?;
        prop_assert_eq!(facts.len(), 0);
    }
}
