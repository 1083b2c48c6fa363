//! Seeded histories of one queue and its dead-letter queue, against a model that knows the state of each message.
//!
//! `NARAD_HISTORIES=1000` runs more seeds, and `NARAD_SEED` names the first one. Odd seeds have FIFO queues.
//! Some queues have other readers: a child, or a named group. Any reader can come late, also the queue's own.

use std::{collections::BTreeMap, time::Duration};

use narad_core::internal::testkit::scaled;
use narad_server::broker::{Consume, GroupStart, Settle};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, PATIENCE, bodies, redrive};

const HISTORIES: u64 = 12;
const STEPS: usize = 200;
const MAX_RECEIVES: u32 = 3;
const DELAY_SECONDS: u64 = 10;

/// A message that is neither deleted nor dead. Times are milliseconds since the start.
#[derive(Debug, Default)]
struct Open {
    group: char,
    due: u64,
    hidden_until: u64,
    receives: u32,
    /// The handle of its last receive.
    handle: Value,
}

/// A reader beside the queues' own. It consumes as clients of `/v1` do.
struct Reader {
    topic: &'static str,
    group: Option<&'static str>,
    /// The first step at which it can come.
    comes_at: usize,
    /// The bodies that it must get.
    owed: Vec<String>,
}

struct History {
    rng: StdRng,
    queue: &'static str,
    dead_queue: &'static str,
    is_fifo: bool,
    now: u64,
    sent: u32,
    /// By their bodies, which rise.
    open: BTreeMap<String, Open>,
    dead: Vec<String>,
    /// The dead letters that were deleted from their queue.
    drained: Vec<String>,
    /// Each message that a receive has returned.
    received: Vec<Value>,
    /// The id and the time of the first message with each deduplication id.
    firsts: BTreeMap<u32, (Value, u64)>,
    readers: Vec<Reader>,
}

#[test]
fn sq_12_14_16_20_21_22_queues_do_what_the_model_says() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = number("NARAD_SEED", 0);
    for seed in (0..number("NARAD_HISTORIES", scaled(HISTORIES))).map(|index| first.wrapping_add(index)) {
        println!("repeat with NARAD_HISTORIES=1 NARAD_SEED={seed}");
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run(seed));
    }
}

async fn run(seed: u64) {
    let (mut bed, is_fifo) = (Bed::start_sweeping().await, seed % 2 == 1);
    let (queue, dead_queue) = if is_fifo { ("q.fifo", "dead.fifo") } else { ("q", "dead") };
    bed.create(dead_queue, json!({})).await;
    bed.create(queue, json!({ "RedrivePolicy": redrive(dead_queue, MAX_RECEIVES) })).await;
    let (open, dead, drained, received, firsts, readers) = Default::default();
    let rng = StdRng::seed_from_u64(seed);
    let mut history = History {
        rng,
        queue,
        dead_queue,
        is_fifo,
        now: 0,
        sent: 0,
        open,
        dead,
        drained,
        received,
        firsts,
        readers,
    };
    history.add_readers(&bed).await;
    let first_receive = history.one_of(&[0, 40, 80]);
    for step in 0..STEPS {
        match history.rng.random_range(0..100) {
            30..78 | 94..98 if step < first_receive => history.let_others_read(&bed, step).await,
            0..30 => history.send(&bed).await,
            30..52 => history.receive(&bed).await,
            52..68 => history.delete(&bed).await,
            68..78 => history.hide(&bed).await,
            78..86 => history.pass_time(&bed),
            86..88 => history.let_others_read(&bed, step).await,
            88..94 => history.count(&bed).await,
            94..97 => history.drain_dead(&bed).await,
            97 => history.purge(&bed).await,
            _ => {
                history.count(&bed).await;
                // A stop in order keeps visibility timeouts, handles and receive counts.
                bed = bed.restart().await;
            }
        }
        history.bury();
    }
    history.let_others_read(&bed, STEPS).await;
    history.count(&bed).await;
    history.drain_dead(&bed).await;
}

impl Reader {
    /// Consumes and acks all that it is owed.
    async fn drain(&mut self, bed: &Bed) {
        let consumer = || {
            let consumer = bed.session.consumer(self.topic).unwrap();
            match self.group {
                Some(group) => consumer.in_group(group, GroupStart::Latest),
                None => consumer,
            }
        };
        let begun = std::time::Instant::now();
        while !self.owed.is_empty() {
            assert!(begun.elapsed() < PATIENCE, "{:?} of {} misses {:?}", self.group, self.topic, self.owed);
            let request = Consume { max: 100, max_bytes: 1 << 20, ..Consume::default() };
            let deliveries = consumer().consume(request).await.unwrap();
            if deliveries.is_empty() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            for delivery in deliveries {
                let body = &delivery.record.payload;
                let index = self.owed.iter().position(|owed| owed.as_bytes() == &body[..]);
                self.owed.remove(index.unwrap_or_else(|| panic!("{} gives {body:?} again", self.topic)));
                consumer().settle(delivery.receipt, Settle::Ack).await.unwrap();
            }
        }
    }
}

impl History {
    async fn add_readers(&mut self, bed: &Bed) {
        let child = if self.is_fifo { "child.fifo" } else { "child" };
        for (topic, group) in [(child, None), (self.queue, Some("audit")), (self.dead_queue, Some("audit"))] {
            if self.rng.random_bool(0.4) {
                continue;
            }
            if let Some(group) = group {
                bed.session.consumer(topic).unwrap().create_group(group, GroupStart::Latest).await.unwrap();
            } else {
                bed.create(child, json!({})).await;
                let parent = bed.session.topic(self.queue).await.unwrap();
                bed.session.attach(&parent, &bed.session.topic(child).await.unwrap(), 0).await.unwrap();
            }
            let comes_at = self.one_of(&[0, 0, 120]);
            self.readers.push(Reader { topic, group, comes_at, owed: Vec::new() });
        }
    }

    /// Lets the other readers take what they are owed. Then it is time for retention to look.
    async fn let_others_read(&mut self, bed: &Bed, step: usize) {
        self.pass(bed, DELAY_SECONDS);
        self.bury();
        for reader in self.readers.iter_mut().filter(|reader| reader.comes_at <= step) {
            reader.drain(bed).await;
        }
        self.pass(bed, 60);
        self.bury();
    }

    /// A message dies when its last lease ends.
    fn bury(&mut self) {
        let is_dead =
            |_: &String, one: &mut Open| one.receives >= MAX_RECEIVES && one.hidden_until <= self.now;
        for (body, _) in self.open.extract_if(.., is_dead) {
            let readers = self.readers.iter_mut().filter(|reader| reader.topic == self.dead_queue);
            readers.for_each(|reader| reader.owed.push(body.clone()));
            self.dead.push(body);
        }
    }

    fn is_free(&self, message: &Open) -> bool {
        message.due.max(message.hidden_until) <= self.now
    }

    fn pass_time(&mut self, bed: &Bed) {
        let seconds = self.one_of(&[1, 1, 5, 20, 100]);
        self.pass(bed, seconds);
    }

    fn pass(&mut self, bed: &Bed, seconds: u64) {
        // The odd milliseconds keep each step away from the instant at which something is due.
        let ms = 1000 * seconds + 3;
        bed.clock.advance(Duration::from_millis(ms));
        self.now += ms;
    }

    fn one_of<T: Copy>(&mut self, among: &[T]) -> T {
        *among.choose(&mut self.rng).unwrap()
    }

    async fn send(&mut self, bed: &Bed) {
        let (delay, group) =
            (self.one_of(&[0, 0, 0, 0, 0, DELAY_SECONDS]), self.one_of(&['a', 'a', 'b', 'c']));
        let name = self.rng.random_range(0..60);
        self.sent += 1;
        let body = format!("{:04}{group}", self.sent);
        let mut message = json!({ "MessageBody": body, "MessageGroupId": group });
        if self.is_fifo {
            let attributes = json!({ "Attributes": { "DelaySeconds": delay.to_string() } });
            bed.at(self.queue, "SetQueueAttributes", attributes).await.unwrap();
            message["MessageDeduplicationId"] = name.to_string().into();
        } else {
            message["DelaySeconds"] = delay.into();
        }
        let id = bed.at(self.queue, "SendMessage", message).await.unwrap()["MessageId"].take();
        match self.firsts.get(&name).filter(|(_, at)| self.is_fifo && self.now - at < 300_000) {
            Some((first, _)) => assert_eq!(id, *first, "{body} is a duplicate"),
            None => {
                assert!(self.firsts.values().all(|(earlier, _)| *earlier != id), "{body} is new");
                self.firsts.insert(name, (id, self.now));
                let readers = self.readers.iter_mut().filter(|reader| reader.topic != self.dead_queue);
                readers.for_each(|reader| reader.owed.push(body.clone()));
                self.open.insert(body, Open { group, due: self.now + 1000 * delay, ..Open::default() });
            }
        }
    }

    async fn receive(&mut self, bed: &Bed) {
        let (max, seconds) = (self.one_of(&[1, 2, 3, 10]), self.one_of(&[0, 4, 30, 30]));
        let messages = bed
            .receive_with(self.queue, json!({ "MaxNumberOfMessages": max, "VisibilityTimeout": seconds }))
            .await;
        let got = bodies(&messages);
        let earlier = |body: &str| {
            let group = self.open[body].group;
            let before =
                self.open.range(..body.to_owned()).filter(|(_, one)| self.is_fifo && one.group == group);
            before.collect::<Vec<_>>()
        };
        for (index, body) in got.iter().enumerate() {
            assert!(
                self.open.get(*body).is_some_and(|one| self.is_free(one)),
                "{body} of {got:?} is not visible"
            );
            assert!(!got[..index].contains(body), "{got:?}");
            assert!(
                earlier(body).iter().all(|(before, _)| got[..index].contains(&before.as_str())),
                "{body} of {got:?} overtakes"
            );
        }
        let can_come = self.open.iter().filter(|(body, one)| {
            self.is_free(one) && earlier(body).iter().all(|(_, one)| self.is_free(one))
        });
        let can_come = can_come.count().min(max);
        // A message that has to wait takes the place of another one, but never that of all.
        assert!(
            got.len() == can_come || max < self.open.len() && !got.is_empty(),
            "{got:?} of {:?} at {}",
            self.open,
            self.now
        );
        for message in messages {
            let open = self.open.get_mut(message["Body"].as_str().unwrap()).unwrap();
            (open.receives, open.hidden_until) = (open.receives + 1, self.now + 1000 * seconds);
            assert_eq!(
                message["Attributes"]["ApproximateReceiveCount"],
                open.receives.to_string(),
                "{message}"
            );
            open.handle = message["ReceiptHandle"].clone();
            self.received.push(message);
        }
    }

    /// Returns one of the last messages that were received, its body, and whether its handle still works.
    async fn old_message(&mut self, bed: &Bed) -> Option<(Value, String, bool)> {
        let message = self.received[self.received.len().saturating_sub(8)..].choose(&mut self.rng)?.clone();
        let body = message["Body"].as_str().unwrap().to_owned();
        if !self.open.contains_key(&body) {
            // If it has just died, a delete could still be quicker than its move.
            bed.counts(self.dead_queue).await;
        }
        let is_leased = |one: &Open| one.handle == message["ReceiptHandle"] && one.hidden_until > self.now;
        let works = self.open.get(&body).is_some_and(|one| !self.is_fifo || is_leased(one));
        Some((message, body, works))
    }

    async fn delete(&mut self, bed: &Bed) {
        let Some((message, body, works)) = self.old_message(bed).await else { return };
        let outcome = bed.delete(self.queue, &message).await;
        let is_refused = self.open.contains_key(&body) && !works || self.is_fifo && self.dead.contains(&body);
        // A deleted dead letter is found only until retention frees its space.
        let may_be_refused = self.is_fifo && self.drained.contains(&body);
        assert!(outcome.is_err() == is_refused || may_be_refused, "{body}: {outcome:?}");
        if !is_refused {
            self.dead.retain(|dead| *dead != body);
        }
        if works {
            self.open.remove(&body);
        }
    }

    async fn hide(&mut self, bed: &Bed) {
        let Some((message, body, works)) = self.old_message(bed).await else { return };
        let seconds = self.one_of(&[0, 0, 3, 60]);
        let outcome = bed.hide(self.queue, &message, seconds).await;
        assert_eq!(outcome.is_ok(), works, "{body}: {outcome:?}");
        if works {
            self.open.get_mut(&body).unwrap().hidden_until = self.now + 1000 * seconds;
        }
    }

    async fn count(&self, bed: &Bed) {
        let count = |is: &dyn Fn(&Open) -> bool| self.open.values().filter(|one| is(one)).count();
        let expected = [
            count(&|one| self.is_free(one)),
            count(&|one| one.hidden_until > self.now),
            count(&|one| one.due > self.now),
        ];
        assert_eq!(bed.counts(self.queue).await, expected, "{:?} at {}", self.open, self.now);
        assert_eq!(bed.counts(self.dead_queue).await, [self.dead.len(), 0, 0], "{:?}", self.dead);
    }

    async fn drain_dead(&mut self, bed: &Bed) {
        let mut got = Vec::new();
        while let messages @ [_, ..] = &bed.receive(self.dead_queue).await[..] {
            for message in messages {
                bed.delete(self.dead_queue, message).await.unwrap();
                got.push(message["Body"].as_str().unwrap().to_owned());
            }
        }
        for list in [&mut got, &mut self.dead] {
            list.sort();
        }
        assert_eq!(got, std::mem::take(&mut self.dead));
        self.drained.extend(got);
    }

    async fn purge(&mut self, bed: &Bed) {
        self.count(bed).await;
        bed.at(self.queue, "PurgeQueue", json!({})).await.unwrap();
        self.open.clear();
        self.firsts.clear();
    }
}
