//! Consumers disconnect or settle at the worst moment, over real sockets. The next consumer gets the message at once,
//! none is lost, and none is settled twice.
//!
//! `NARAD_ROUNDS` sets the number of rounds of each kind (60), and `NARAD_SEED` repeats their timing.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use narad_core::internal::testkit::{SeedGuard, seed};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad, answer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// The number of topics that race in parallel.
const LANES: u64 = 6;
/// A quiet machine takes a few milliseconds. The limit must allow for a busy machine, but stay below the length of a
/// lease.
const OBTAINABLE: Duration = Duration::from_secs(15);
/// The length of leases in tests of their end.
const LEASE: Duration = Duration::from_millis(100);

const ACK: &str = "";
const NACK: &str = "&extend=0";
const EXTEND: &str = "&extend=true";

fn rounds() -> u64 {
    std::env::var("NARAD_ROUNDS").map_or(60, |text| text.parse().expect("NARAD_ROUNDS"))
}

/// One topic and its clients.
struct Lane {
    narad: Arc<Narad>,
    topic: String,
    random: StdRng,
}

impl Lane {
    fn path(&self, rest: &str) -> String {
        format!("/v1/topics/{}{rest}", self.topic)
    }

    async fn produce(&self, payload: &str) {
        self.narad.post(&self.path("/produce"), payload.to_owned()).await.is(202);
    }

    fn polling(&self) -> tokio::task::JoinHandle<Answer> {
        let url = self.narad.url(&self.path("/consume?wait=10s"));
        tokio::spawn(answer(self.narad.client.get(url)))
    }

    /// Returns the first message that arrives, polling again after empty answers.
    async fn got(&self, mut poll: tokio::task::JoinHandle<Answer>) -> Value {
        let begin = Instant::now();
        loop {
            let answer = poll.await.unwrap();
            if answer.status == 200 {
                return answer.json();
            }
            answer.is(204);
            assert!(begin.elapsed() < OBTAINABLE * 2, "no consumer gets it");
            poll = self.polling();
        }
    }

    /// Acks, extends or releases a message, and returns the status.
    async fn settle(&self, message: &Value, how: &str) -> u16 {
        let handle = message["receipt_handle"].as_str().unwrap();
        let path = self.path(&format!("/ack?receipt_handle={handle}{how}"));
        let status = self.narad.post(&path, "").await.status.as_u16();
        assert!(status == 204 || status == 410, "{status}");
        status
    }

    /// Acks `message`. If its lease has ended, the next consumer acks it. Exactly one ack succeeds.
    async fn ack_in_the_end(&self, mut message: Value) {
        let offset = message["offset"].clone();
        while self.settle(&message, ACK).await == 410 {
            message = self.got(self.polling()).await;
            assert_eq!(message["offset"], offset);
        }
    }

    /// Returns a random time up to `around` before or after `from`.
    fn about(&mut self, from: Instant, around: Duration) -> Instant {
        let micros = u64::try_from(around.as_micros()).unwrap();
        from - around + Duration::from_micros(self.random.random_range(0..=2 * micros))
    }
}

/// Runs `race` in every lane.
async fn in_lanes<F>(lease: Duration, race: fn(Lane) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let seed = SeedGuard::new(seed());
    let narad = Arc::new(Narad::start().await);
    let mut lanes = JoinSet::new();
    for lane in 0..LANES {
        let topic = format!("lane-{lane}");
        let body = json!({"name": topic, "visibility_timeout_ms": lease.as_millis() as u64}).to_string();
        narad.post("/v1/topics", body).await.is(201);
        let random = StdRng::seed_from_u64(seed.get().wrapping_add(lane));
        lanes.spawn(race(Lane { narad: Arc::clone(&narad), topic, random }));
    }
    while let Some(ended) = lanes.join_next().await {
        ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    }
    Arc::into_inner(narad).unwrap().stop().await;
}

/// How long it took until another consumer had the message.
static TAKEN: Mutex<Vec<Duration>> = Mutex::new(Vec::new());

async fn close_as_it_comes(mut lane: Lane) {
    for round in 0..rounds().div_ceil(LANES) {
        let mut leaver = TcpStream::connect(lane.narad.server.addr()).await.unwrap();
        let poll = format!("GET {} HTTP/1.1\r\nhost: localhost\r\n\r\n", lane.path("/consume?wait=10s"));
        leaver.write_all(poll.as_bytes()).await.unwrap();
        let around = Duration::from_millis(5);
        let now = Instant::now();
        let closes_at = lane.about(now + 2 * around, around);
        let closing = tokio::spawn(async move {
            sleep_until(closes_at).await;
            // The lease of an answer that is on its way holds, so this consumer takes what it still gets.
            leaver.shutdown().await.unwrap();
            let mut answer = String::new();
            leaver.read_to_string(&mut answer).await.unwrap();
            serde_json::from_str::<Value>(answer.split_once("\r\n\r\n").unwrap().1).ok()
        });
        sleep_until(now + 2 * around).await;
        lane.produce(&round.to_string()).await;
        let taken = closing.await.unwrap();
        let begin = Instant::now();
        let message = match taken {
            Some(message) => message,
            None => lane.got(lane.polling()).await,
        };
        TAKEN.lock().unwrap().push(begin.elapsed());
        assert!(begin.elapsed() < OBTAINABLE, "round {round}: {:?}", begin.elapsed());
        assert_eq!(message["payload"].to_string(), round.to_string());
        assert_eq!(lane.settle(&message, ACK).await, 204);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_message_whose_consumer_closes_as_it_comes_is_obtainable_at_once() {
    in_lanes(Duration::from_secs(120), close_as_it_comes).await;
    let mut taken = TAKEN.lock().unwrap();
    taken.sort();
    let slow = taken.iter().filter(|time| **time > Duration::from_secs(1)).count();
    eprintln!(
        "{} rounds: obtainable within {:?}, half of them within {:?}, {slow} after more than a second",
        taken.len(),
        taken.last().unwrap(),
        taken[taken.len() / 2]
    );
}

async fn let_go_at_the_edge(mut lane: Lane) {
    for round in 0..rounds().div_ceil(LANES) {
        lane.produce(&round.to_string()).await;
        let asked = Instant::now();
        let held = lane.got(lane.polling()).await;
        let (leased, other) = (Instant::now(), lane.polling());
        // The lease began between the request and its answer.
        let edge = asked + (leased - asked) / 2 + LEASE;
        sleep_until(lane.about(edge, Duration::from_millis(5))).await;
        let how = [ACK, NACK, EXTEND][usize::try_from(round % 3).unwrap()];
        let mut status = lane.settle(&held, how).await;
        if (how, status) == (EXTEND, 204) {
            // The extended lease belongs to this consumer. Ack it, or let the next consumer do so if it has ended.
            status = lane.settle(&held, ACK).await;
        }
        let done = status == 204 && how != NACK;
        if done {
            lane.produce("next").await;
        }
        let next = lane.got(other).await;
        let expected = if done { json!("next") } else { json!(round) };
        assert_eq!(next["payload"], expected, "round {round}, ack{how} answered {status}");
        lane.ack_in_the_end(next).await;
    }
    lane.narad.get(&lane.path("/consume")).await.is(204);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_lease_that_is_let_go_at_its_end_has_one_holder() {
    in_lanes(LEASE, let_go_at_the_edge).await;
}
