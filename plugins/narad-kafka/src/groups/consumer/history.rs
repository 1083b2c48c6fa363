//! Seeded histories of a group of KIP-848. Members come, go, stall, die and lose answers, while topics grow.
//!
//! Set `NARAD_HISTORIES` for more histories.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::time::Duration;

use kafka_protocol::ResponseError;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use super::{
    Assignor, Group, Heartbeat, Partitions, Subscription, Topics,
    member::SESSION,
    tests::{beat, topics},
};
use crate::groups::{history::for_each_seed, member::Sender};

const STEP: Duration = Duration::from_secs(1);

struct Client {
    id: String,
    instance_id: Option<String>,
    assignor: Option<Assignor>,
    /// Says for each topic whether it wants that.
    wants: [bool; 3],
    epoch: i32,
    /// What it was last told to have.
    told: Partitions,
    /// What it reads.
    owned: Partitions,
    /// What the group knows of that. `None` after an answer was lost.
    reported: Option<Partitions>,
    /// It does nothing until then.
    stalls_until: Instant,
    /// It sends heartbeats, but gives nothing up until then.
    is_busy_until: Instant,
    /// True if it has stalled or was busy since the group last found it in order.
    has_excuse: bool,
}

impl Client {
    fn sender(&self, epoch: i32) -> Sender<'_> {
        Sender::new(&self.id, self.instance_id.as_deref(), epoch)
    }

    fn topics(&self, counts: [i32; 3]) -> Topics {
        topics((0..).zip(counts).filter(|&(id, _)| self.wants[id as usize]))
    }

    fn step(&mut self, group: &mut Group, now: Instant, counts: [i32; 3], loses_answer: bool) {
        if self.is_busy_until <= now {
            self.owned.retain(|one| self.told.contains(one));
        }
        let heartbeat = Heartbeat {
            subscription: Some(Subscription {
                topics: self.topics(counts).into(),
                ..Subscription::default()
            }),
            assignor: self.assignor,
            owned: (self.reported.as_ref() != Some(&self.owned)).then(|| self.owned.clone()),
            ..beat(self.sender(self.epoch))
        };
        let outcome = group.heartbeat(now, heartbeat);
        self.reported = (!loses_answer).then(|| self.owned.clone());
        match outcome {
            _ if loses_answer => {}
            Ok(reply) => {
                self.epoch = reply.epoch;
                self.told = reply.assignment.unwrap_or_else(|| self.told.clone());
                self.owned.extend(&self.told);
                self.has_excuse &= now < self.is_busy_until || self.owned != self.told;
            }
            Err(ResponseError::UnreleasedInstanceId) if self.epoch == 0 => {}
            Err(error) => {
                assert!(self.has_excuse && error != ResponseError::FencedMemberEpoch, "a member got {error}");
                self.epoch = 0;
                self.told.clear();
                self.owned.clear();
            }
        }
    }
}

struct History {
    group: Group,
    clients: Vec<Client>,
    /// The number of partitions of each topic.
    counts: [i32; 3],
    now: Instant,
    random: StdRng,
}

impl History {
    fn disturb(&mut self) {
        let now = self.now;
        let some = self.random.random_range(0..self.clients.len().max(1));
        let topic = self.random.random_range(0..3);
        let time = SESSION.mul_f64(self.random.random::<f64>().powi(2) * 1.5);
        match self.random.random_range(0..30) {
            0..3 if self.clients.len() < 6 => self.start_client(),
            _ if self.clients.is_empty() => {}
            3 => drop(self.clients.swap_remove(some)),
            4 => {
                let client = self.clients.swap_remove(some);
                let epoch = if client.instance_id.is_some() { -2 } else { -1 };
                _ = self.group.heartbeat(now, beat(client.sender(epoch)));
            }
            5 => (self.clients[some].stalls_until, self.clients[some].has_excuse) = (now + time, true),
            6 => (self.clients[some].is_busy_until, self.clients[some].has_excuse) = (now + time, true),
            7 => self.clients[some].wants[topic] ^= true,
            8 if self.counts[topic] < 6 => self.counts[topic] += 1,
            _ => {}
        }
    }

    fn start_client(&mut self) {
        let random = &mut self.random;
        self.clients.push(Client {
            id: format!("{:x}", random.random::<u64>()),
            instance_id: random.random_bool(0.4).then(|| random.random_range(0..3).to_string()),
            assignor: [None, None, Some(Assignor::Range), Some(Assignor::Uniform)][random.random_range(0..4)],
            wants: [true, random.random(), random.random()],
            epoch: 0,
            told: Partitions::new(),
            owned: Partitions::new(),
            reported: None,
            stalls_until: self.now,
            is_busy_until: self.now,
            has_excuse: false,
        });
    }

    fn step(&mut self, lost_answers: f64) {
        self.now += STEP;
        if self.group.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.group.expire(self.now);
        }
        for place in 0..self.clients.len() {
            if self.clients[place].stalls_until <= self.now {
                let loses_answer = self.random.random_bool(lost_answers);
                self.clients[place].step(&mut self.group, self.now, self.counts, loses_answer);
                self.owned();
            }
        }
    }

    /// Returns what the clients read, and checks that no two read the same. A client that was removed for a reason does
    /// not count: it cannot commit.
    fn owned(&self) -> Partitions {
        let mut owned = Partitions::new();
        let counts = |client: &&Client| !client.has_excuse || self.group.members.contains_key(&client.id);
        for one in self.clients.iter().filter(counts).flat_map(|client| &client.owned) {
            assert!(owned.insert(*one), "two owners of {one:?}");
        }
        owned
    }

    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.step(0.0);
        }
    }
}

fn run(seed: u64) {
    let random = StdRng::seed_from_u64(seed);
    let now = Instant::now();
    let mut history =
        History { group: Group::default(), clients: Vec::new(), counts: [1, 2, 3], now, random };

    for _ in 0..history.random.random_range(1..300) {
        history.disturb();
        history.step(0.1);
    }
    let now = history.now;
    history.clients.iter_mut().for_each(|client| (client.stalls_until, client.is_busy_until) = (now, now));
    history.wait(SESSION + STEP * 8);

    assert!(history.group.is_stable(), "the rebalance does not end");
    let members = history.clients.iter().filter(|client| client.epoch > 0);
    let wanted = members.flat_map(|client| client.topics(history.counts));
    let wanted = wanted.flat_map(|(id, topic)| (0..topic.partitions).map(move |one| (id, one)));
    assert_eq!(history.owned(), wanted.collect());
    history.clients.clear();
    history.wait(SESSION);
    assert!(history.group.members.is_empty() && history.group.held.is_empty(), "something is left");
}

#[test]
fn ka_91_no_partition_has_two_owners_and_every_rebalance_ends() {
    for_each_seed(30, run);
}
