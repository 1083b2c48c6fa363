//! One history: its state, and the order of its steps.

use std::time::Duration;

use narad_server::broker::Readiness;
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IteratorRandom, SliceRandom},
};

use super::{
    TOPICS,
    operator::{ACTS, Act},
    oracle::Oracle,
    producer::Producer,
};
use crate::histories::{
    history::Patience,
    machine::{Machine, Shape},
    nodes::NODES,
    protocols::{front_ends::FrontEnds, kafka::Kafka, oracle::Id},
};

/// How often the producers and the operator take turns.
const ROUNDS: usize = 10;

pub(super) struct Run {
    pub(super) machine: Machine,
    pub(super) oracle: Oracle,
    pub(super) producers: [Producer; 2],
    pub(super) rng: StdRng,
    pub(super) next_id: Id,
    pub(super) encrypts: bool,
    /// The URL of the newest backup, and what it gives back.
    pub(super) backup: Option<(String, Oracle)>,
    /// `None` while Kafka is stopped. No coordinator sends markers then.
    front_ends: Option<FrontEnds>,
    seed: u64,
    pub(super) trace: Vec<String>,
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}, {:?}:\n  {}\n", self.seed, self.machine.shape, self.trace.join("\n  "));
        }
    }
}

impl Run {
    pub(super) async fn begin(seed: u64, shape: Shape) -> Self {
        let mut run = Self {
            machine: Machine::new(seed, shape),
            oracle: Oracle::default(),
            producers: [Producer::new("one", false), Producer::new("two", true)],
            rng: StdRng::seed_from_u64(seed),
            next_id: 0,
            encrypts: seed % 4 >= 2,
            backup: None,
            front_ends: None,
            seed,
            trace: Vec::new(),
        };
        run.machine.write_keys(1, 0);
        run.machine.start().await;
        run.kafka().await;
        for name in TOPICS {
            run.create(name).await;
        }
        run
    }

    /// Plays the whole history. Returns how many acts have fallen between the markers of a commit.
    pub(super) async fn play(&mut self) -> usize {
        let mut acts = ACTS.to_vec();
        acts.shuffle(&mut self.rng);
        acts.insert(0, Act::BackUp);
        let mut interrupted = 0;
        for act in acts.into_iter().take(ROUNDS) {
            self.machine.node = self.pick(NODES);
            for _ in 0..self.rng.random_range(1..6) {
                Box::pin(self.work()).await;
            }
            Box::pin(self.check()).await;
            Box::pin(self.consume_at_times()).await;
            if act.can_interrupt() && self.rng.random_bool(0.5) {
                if Box::pin(self.commit_halfway()).await {
                    interrupted += 1;
                } else {
                    Box::pin(self.check()).await;
                }
            }
            Box::pin(self.act(act)).await;
            // A read opens each partition, and Kafka sends what it owes. So some acts follow each other without both.
            while !self.oracle.has_doubts() && self.rng.random_bool(0.3) {
                let next = self.pick(ACTS.iter().copied().filter(|act| act.can_interrupt()));
                Box::pin(self.act(next)).await;
            }
            Box::pin(self.check()).await;
            Box::pin(self.consume_at_times()).await;
        }
        Box::pin(self.end()).await;
        interrupted
    }

    /// Lets all transactions end. Then the group gets all that it is owed, and the broker has nothing to complain of.
    async fn end(&mut self) {
        self.time_out().await;
        self.check().await;
        for name in TOPICS {
            self.consume(name).await;
        }
        let patience = Patience::new();
        for broker in self.machine.brokers() {
            loop {
                match broker.readiness().await {
                    Readiness::Ready { degraded } if degraded.is_empty() => break,
                    other => self.wait(&patience, &format!("the broker stays {other:?}")).await,
                }
            }
        }
        self.stop_kafka().await;
        self.machine.stop().await;
    }

    /// Lets a second pass, because the broker repeats its upkeep each second. Fails once that has lasted too long.
    pub(super) async fn wait(&self, patience: &Patience, problem: &str) {
        self.machine.pass(Duration::from_secs(1)).await;
        patience.wait(problem).await;
    }

    pub(super) fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        choices.into_iter().choose(&mut self.rng).unwrap()
    }

    /// Returns a client. Starts Kafka if it is stopped.
    pub(super) async fn kafka(&mut self) -> Kafka {
        if self.front_ends.is_none() {
            self.front_ends = Some(FrontEnds::start(&self.machine).await);
        }
        Kafka(self.front_ends.as_ref().unwrap().kafka.0.clone())
    }

    pub(super) async fn stop_kafka(&mut self) {
        if let Some(mut front_ends) = self.front_ends.take() {
            front_ends.stop().await;
        }
    }
}
