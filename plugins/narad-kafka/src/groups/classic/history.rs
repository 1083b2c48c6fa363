//! Seeded histories of a classic group, with members that come, go, stall and die.
//!
//! An assignment is the numbers of its partitions. Set `NARAD_HISTORIES` for more histories.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::time::Duration;

use kafka_protocol::ResponseError;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{sync::oneshot::error::TryRecvError, time::Instant};

use super::{
    Answer, Group, Join, JoinRefusal, Joined, Phase, Synced,
    tests::{REBALANCE, SESSION, first},
};
use crate::groups::{history::for_each_seed, member::Sender};

const PARTITIONS: u8 = 12;
const STEP: Duration = Duration::from_millis(500);

enum State {
    Outside,
    Joining(Answer<Joined, JoinRefusal>),
    Syncing(Answer<Synced, ResponseError>),
    Reading(Vec<u8>),
}

struct Client {
    /// Empty until the group has given one.
    id: String,
    instance_id: Option<String>,
    generation: i32,
    state: State,
    /// It does nothing until then.
    stalls_until: Instant,
    /// It sends heartbeats, but does not join until then.
    is_busy_until: Instant,
    /// True if the group had a reason to remove it since it last got an assignment.
    has_excuse: bool,
}

impl Client {
    fn sender(&self) -> Sender<'_> {
        Sender::new(&self.id, self.instance_id.as_deref(), self.generation)
    }

    fn step(&mut self, group: &mut Group, now: Instant, random: &mut StdRng) {
        match &mut self.state {
            State::Outside => {
                let join = Join {
                    member_id: self.id.clone(),
                    instance_id: self.instance_id.clone(),
                    version: [3, 5, 9][random.random_range(0..3)],
                    ..first(&format!("{:x}", random.random::<u64>()))
                };
                self.state = State::Joining(group.join(now, join));
            }
            State::Joining(answer) => match answer.try_recv() {
                Ok(Ok(joined)) => self.sync(group, now, joined),
                Ok(Err(JoinRefusal::IdRequired(id))) => (self.id, self.state) = (id, State::Outside),
                Ok(Err(JoinRefusal::Error(error))) => self.refused(error),
                Err(error) => assert_eq!(error, TryRecvError::Empty),
            },
            State::Syncing(answer) => match answer.try_recv() {
                Ok(Ok(synced)) => self.state = State::Reading(synced.assignment.to_vec()),
                Ok(Err(error)) => self.refused(error),
                Err(error) => assert_eq!(error, TryRecvError::Empty),
            },
            State::Reading(_) => match group.heartbeat(now, self.sender()) {
                Ok(()) => self.has_excuse = now < self.is_busy_until,
                Err(ResponseError::RebalanceInProgress) if now < self.is_busy_until => {}
                Err(error) => self.refused(error),
            },
        }
    }

    fn sync(&mut self, group: &mut Group, now: Instant, joined: Joined) {
        self.id = joined.member_id;
        self.generation = joined.generation;
        let count = if joined.skips_assignment { 0 } else { joined.members.len() };
        // Each generation gives a member other partitions.
        let part = |place: usize| {
            let is_its =
                |partition: &u8| (usize::from(*partition) + joined.generation as usize) % count == place;
            (0..PARTITIONS).filter(is_its).collect::<Vec<_>>()
        };
        let parts: Vec<_> = (0..count).map(part).collect();
        let assignments = joined.members.iter().zip(&parts).map(|((id, ..), part)| (&**id, &**part));
        self.state = State::Syncing(group.sync(now, self.sender(), (None, None), assignments));
    }

    fn refused(&mut self, error: ResponseError) {
        assert!(
            error == ResponseError::RebalanceInProgress || self.has_excuse,
            "a healthy member got {error}"
        );
        assert_ne!(error, ResponseError::FencedInstanceId);
        self.state = State::Outside;
        if error == ResponseError::UnknownMemberId {
            self.id.clear();
        }
    }
}

struct History {
    group: Group,
    clients: Vec<Client>,
    now: Instant,
    random: StdRng,
}

impl History {
    fn disturb(&mut self) {
        let now = self.now;
        let some = self.random.random_range(0..self.clients.len().max(1));
        let time = REBALANCE.mul_f64(self.random.random::<f64>().powi(3) * 1.5);
        match self.random.random_range(0..40) {
            0..3 if self.clients.len() < 7 => self.start_client(),
            _ if self.clients.is_empty() => {}
            3 => drop(self.clients.swap_remove(some)),
            4 => {
                let client = self.clients.swap_remove(some);
                _ = self.group.leave(now, &client.id, client.instance_id.as_deref());
            }
            5 => {
                let client = &mut self.clients[some];
                client.stalls_until = client.stalls_until.max(now + time);
                client.has_excuse = true;
            }
            6 => (self.clients[some].is_busy_until, self.clients[some].has_excuse) = (now + time, true),
            // It loses its connection, and with it the answer that it waits for.
            7 => self.clients[some].state = State::Outside,
            _ => {}
        }
    }

    /// A static one may start while its predecessor still runs.
    fn start_client(&mut self) {
        let instance_id = self.random.random_bool(0.4).then(|| self.random.random_range(0..3).to_string());
        let is_twin = |client: &Client| instance_id.is_some() && client.instance_id == instance_id;
        self.clients.retain(|client| !is_twin(client) || matches!(client.state, State::Reading(_)));
        // A predecessor only goes on reading. It does not come back.
        for twin in self.clients.iter_mut().filter(|client| is_twin(client)) {
            twin.stalls_until = self.now + REBALANCE * 1000;
            twin.has_excuse = true;
        }
        self.clients.push(Client {
            id: String::new(),
            instance_id,
            generation: -1,
            state: State::Outside,
            stalls_until: self.now,
            is_busy_until: self.now,
            has_excuse: false,
        });
    }

    fn step(&mut self) {
        self.now += STEP;
        if self.group.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.group.expire(self.now);
        }
        for client in self.clients.iter_mut().filter(|client| client.stalls_until <= self.now) {
            client.step(&mut self.group, self.now, &mut self.random);
        }
        assert!(self.group.deadline().is_none_or(|deadline| deadline > self.now), "a timer does not end");
        assert_eq!(
            self.group.deadline().is_none(),
            self.group.members.is_empty() && self.group.offered.is_empty()
        );
        let owned = self.owned();
        assert!(owned.windows(2).all(|pair| pair[0] != pair[1]), "two owners: {owned:?}");
    }

    /// Returns the partitions of all clients that are healthy or could commit, sorted.
    fn owned(&mut self) -> Vec<u8> {
        let mut owned = Vec::new();
        for client in &self.clients {
            if let State::Reading(partitions) = &client.state
                && (!client.has_excuse || self.group.current(client.sender()).is_ok())
            {
                owned.extend(partitions);
            }
        }
        owned.sort_unstable();
        owned
    }

    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.step();
        }
    }
}

fn run(seed: u64) {
    let random = StdRng::seed_from_u64(seed);
    let mut history = History { group: Group::default(), clients: Vec::new(), now: Instant::now(), random };

    for _ in 0..history.random.random_range(1..800) {
        history.disturb();
        history.step();
    }
    let now = history.now;
    history.clients.retain(|client| client.stalls_until < now + REBALANCE * 2);
    history.clients.iter_mut().for_each(|client| (client.stalls_until, client.is_busy_until) = (now, now));
    history.start_client();
    // Dead members can cost a session in each step of a rebalance, but never its timeout.
    history.wait(SESSION * 4);

    assert_eq!(history.group.phase, Phase::Stable, "the rebalance does not end");
    assert_eq!(history.owned(), (0..PARTITIONS).collect::<Vec<_>>());
    history.clients.clear();
    history.wait(SESSION + STEP);
    assert_eq!(history.group.deadline(), None, "something is left");
}

#[test]
fn ka_50_no_partition_has_two_owners_and_every_rebalance_ends() {
    for_each_seed(80, run);
}
