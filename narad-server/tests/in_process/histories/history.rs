//! Runs the steps of a history, and compares the topics with the model after each one.

use std::{
    collections::BTreeMap,
    fmt::Display,
    time::{Duration, Instant},
};

use narad_server::broker::{Message, Offset, PartitionId, PartitionReport, ReadRun, Record};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use crate::histories::{
    lost_end::Marks,
    machine::{Machine, Shape},
    model::{AUDIT, DEAD, DEFAULT, Model, Name, ORDERS, REDRIVEN, is_redriven},
    nodes::NODES,
    records::StoredBatch,
};

/// Longer than anything takes unless it is stuck.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Bounds a loop that waits for the broker.
pub(crate) struct Patience(Instant);

impl Patience {
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }

    /// Lets the broker work for a moment. Fails with `problem` once that has lasted too long.
    pub(crate) async fn wait(&self, problem: &str) {
        assert!(self.0.elapsed() < PATIENCE, "{problem}");
        tokio::time::sleep(Duration::from_millis(1).max(self.0.elapsed() / 8)).await;
    }
}

/// Repeats `call` while it fails because a step of the clock has timed out a read of the bucket. For a moment after
/// that, further reads fail at once.
pub(crate) async fn until_answered<T, E: Display>(call: impl AsyncFn() -> Result<T, E>) -> Result<T, E> {
    let patience = Patience::new();
    loop {
        match call().await {
            Err(error) if error.to_string().contains("no answer in time") => {
                patience.wait(&error.to_string()).await
            }
            answer => return answer,
        }
    }
}

/// A message that a producer has sent. Its id is its index.
pub(crate) struct Sent {
    pub(crate) message: Message,
    pub(crate) due_ms: i64,
    pub(crate) is_idempotent: bool,
}

pub(crate) struct History {
    pub(crate) machine: Machine,
    pub(crate) model: Model,
    pub(crate) rng: StdRng,
    pub(crate) sent: Vec<Sent>,
    /// The URL of the newest backup, and the model at its instant.
    pub(crate) backup: Option<(String, Model)>,
    pub(crate) key_count: u8,
    pub(crate) last_batch: Option<StoredBatch>,
    seed: u64,
    /// What has happened, for the report of a finding.
    pub(crate) trace: Vec<String>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the history of seed {}:\n  {}\n", self.seed, self.trace.join("\n  "));
        }
    }
}

impl History {
    pub(crate) async fn begin(seed: u64, shape: Shape) -> Self {
        let mut history = Self {
            machine: Machine::new(seed, shape),
            model: Model { topics: BTreeMap::new(), link_ms: None, broken: None },
            rng: StdRng::seed_from_u64(seed),
            sent: Vec::new(),
            backup: None,
            key_count: 1,
            last_batch: None,
            seed,
            trace: Vec::new(),
        };
        history.machine.write_keys(1, 0);
        history.machine.start().await;
        history.create_graveyard().await;
        for topic in [DEAD, AUDIT, ORDERS] {
            history.create_topic(topic).await;
        }
        history.attach_or_detach().await;
        history
    }

    pub(crate) async fn step(&mut self) {
        if self.machine.cluster.is_some() {
            self.machine.node = self.pick(NODES);
            if self.rng.random_bool(0.05) {
                self.disturb_cluster().await;
            }
        }
        let choice = self.rng.random_range(0..100);
        match choice {
            0..15 => self.produce().await,
            15..18 => self.produce_and_count().await,
            18..22 => self.resend().await,
            22..35 => self.consume_somewhere().await,
            35..37 => self.come_late().await,
            37..48 => self.settle_somewhere().await,
            48..50 => self.break_or_mend().await,
            50..56 => self.wait_to_be_woken().await,
            56..59 => self.redrive().await,
            59..60 => self.reject_dead_letter().await,
            60..62 if self.rng.random_bool(0.7) => self.seek().await,
            60..62 => self.purge().await,
            62..65 => self.create_or_delete_group().await,
            65..74 => self.let_time_pass().await,
            74..75 => self.set_clock_back().await,
            75..80 => self.edit_retention().await,
            80..86 => self.edit_another_setting().await,
            86..88 => self.attach_or_detach().await,
            88..90 => self.restart_during_work().await,
            90..92 => self.crash().await,
            92..93 => self.try_wrong_keys().await,
            93..94 if self.rng.random_bool(0.5) => self.cancel_backup().await,
            93..95 => self.back_up().await,
            95..97 => self.restore().await,
            97..98 => self.lose_partition().await,
            98..99 => self.lose_end_of_log(Marks::by_parity(self.sent.len())).await,
            _ => self.delete_and_create().await,
        }
        self.age_batch(choice >= 95);
        if choice >= 88 || choice % 4 == 0 {
            self.repeat_batch().await;
        }
        // Figures cost more than most steps. They are checked after each recovery, and now and then.
        if choice >= 88 || self.rng.random_bool(0.1) {
            self.check_figures().await;
        } else {
            self.catch_up().await;
        }
    }

    /// Waits until every message is due, and consumes all that is owed. Then retention must free the space.
    pub(crate) async fn end(&mut self) {
        self.mend_partition().await;
        for pause in [0, 60, 3 * 3600, 3 * 86_400] {
            self.pass(Duration::from_secs(pause)).await;
            for (topic, group) in self.consumers() {
                self.drain(topic, group).await;
            }
        }
        for (topic, group) in self.late_readers() {
            // Otherwise it is owed nothing, and must not hold up retention.
            if group != DEFAULT || self.model.topics[topic].is_queue {
                self.drain(topic, group).await;
            }
        }
        self.check_figures().await;
        self.drain_all().await;
        self.free_space().await;
        self.machine.stop().await;
    }

    /// Consumes until no group is owed anything. A copy that the child need not get can arrive at any time.
    pub(crate) async fn drain_all(&mut self) {
        let patience = Patience::new();
        while let Some((topic, group)) = self
            .consumers()
            .into_iter()
            .find(|(topic, group)| self.model.topics[topic].owed(group).next().is_some())
        {
            patience.wait(&format!("{group:?} of {topic} is still owed messages")).await;
            self.drain(topic, group).await;
        }
    }

    pub(crate) fn note(&mut self, what: String) {
        // Some scripts have large payloads.
        self.trace.push(format!("{what:.1000}"));
    }

    pub(crate) fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        choices.into_iter().choose(&mut self.rng).unwrap()
    }

    /// Returns the topics and groups that have consumers.
    pub(crate) fn consumers(&self) -> Vec<(Name, Name)> {
        let all = self
            .model
            .topics
            .iter()
            .flat_map(|(name, topic)| topic.groups.keys().map(|group| (*name, *group)));
        all.filter(|(topic, group)| self.model.topics[topic].has_consumers(group)).collect()
    }

    /// Waits until the broker has stored, copied and moved all that it must.
    pub(crate) async fn catch_up(&mut self) {
        let patience = Patience::new();
        loop {
            // A message that may be stored once more, or may die, is not waited for otherwise.
            let may_come = self
                .model
                .topics
                .values()
                .any(|topic| !topic.may_come.is_empty() || topic.has_uncertain_claims());
            let mut backlog = 0;
            for broker in self.machine.brokers().into_iter().filter(|_| may_come) {
                backlog += broker.gauges().await.backlog;
            }
            self.read_topics().await;
            match self.model.outstanding(self.machine.now_ms()) {
                Some(problem) => patience.wait(&problem).await,
                None if backlog > self.model.broken.map_or(0, |broken| broken.waiting) => {
                    patience.wait("the journal keeps a backlog").await
                }
                None => return,
            }
        }
    }

    pub(crate) async fn read(&self, topic: &str, request: ReadRun) -> Vec<Record> {
        let session = self.machine.session();
        until_answered(async || session.consumer(topic).unwrap().read_run(request).await)
            .await
            .unwrap()
            .records
    }

    /// Tells the model what the topics hold. The broker works meanwhile, so effects are read before their causes.
    async fn read_topics(&mut self) {
        let (session, now_ms) = (self.machine.session(), self.machine.now_ms());
        let (mut oldest, mut has_news) = (BTreeMap::new(), false);
        for name in [ORDERS, AUDIT, DEAD] {
            let partitions = session.describe(name, None, None).await.unwrap().partitions;
            assert!(partitions.iter().all(|partition| partition.stats.is_some()), "{name}: {partitions:?}");
            let known =
                |one: &PartitionReport| self.model.topics[name].end(one.partition.0).max(one.oldest().get());
            has_news |= partitions.iter().any(|partition| partition.end().get() > known(partition));
            oldest.insert(
                name,
                partitions.iter().map(|partition| partition.oldest().get()).collect::<Vec<_>>(),
            );
        }
        let mut found = Vec::new();
        for name in [DEAD, AUDIT, ORDERS].into_iter().filter(|_| has_news) {
            for (partition, oldest) in (0..).zip(&oldest[name]) {
                let from = Offset::new(self.model.topics[name].end(partition).max(*oldest)).unwrap();
                let request = ReadRun {
                    partition: PartitionId(partition),
                    from,
                    max: 1000,
                    max_bytes: 1 << 20,
                    wait: Duration::ZERO,
                };
                found.extend(
                    self.read(name, request).await.into_iter().map(|record| (name, partition, record)),
                );
            }
        }
        // The model gets causes first. The cause of a redriven message is its dead letter.
        found.sort_by_key(|(name, _, record)| match *name {
            ORDERS if is_redriven(record) => 3,
            ORDERS => 0,
            AUDIT => 1,
            _ => 2,
        });
        for (name, partition, record) in found {
            self.note(format!("    {name}/{partition} has {:?} at {}", record.payload, record.offset));
            self.model.found(name, partition, record, |id| self.sent[id as usize].due_ms, now_ms);
        }
        // A redrive settles a dead letter before the model can see which one it was.
        if self.model.topics[ORDERS].coming.iter().any(|coming| coming.id == REDRIVEN) {
            oldest.remove(DEAD);
        }
        for (name, oldest) in oldest {
            self.model.kept_from(name, &oldest, now_ms);
        }
    }
}
