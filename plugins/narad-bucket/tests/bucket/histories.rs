//! SH-01, SH-04, SH-05: random histories of owners that die, are paused and are replaced, on a bucket that misbehaves. Each
//! history follows from its seed.

use std::{
    cell::RefCell, collections::BTreeMap, env, pin::pin, rc::Rc, sync::Arc, task::Poll, time::Duration,
};

use narad_bucket::{
    Error, Options, Position, SharedLog,
    testkit::{Faults, SimBucket},
};
use narad_core::internal::testkit::scaled;
use object_store::path::Path;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// What every owner has seen.
#[derive(Debug, Default)]
struct Truth {
    /// The payload at each position, from appends and from reads.
    known: BTreeMap<Position, Vec<u8>>,
    /// The positions that an append has returned.
    acknowledged: Vec<Position>,
    /// The highest position that was given to `trim`.
    asked: Position,
    counts: Counts,
}

/// How often something happened. A test that never meets a fault shows nothing.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    appended: usize,
    replaced: usize,
    unconfirmed: usize,
    took_over: usize,
    trimmed: usize,
}

impl Truth {
    fn learn(&mut self, at: Position, payload: &[u8]) {
        let known = self.known.entry(at).or_insert_with(|| payload.to_vec());
        assert_eq!(known, payload, "{at} has two contents");
    }
}

/// Takes the log over and checks that every acknowledged entry is there.
async fn take_over(bucket: &SimBucket, truth: &RefCell<Truth>) -> Result<SharedLog, Error> {
    let (log, left) =
        SharedLog::take_over(Arc::new(bucket.clone()), &Path::from("log"), Options::default()).await?;
    let mut found = Vec::new();
    for entry in left.entries {
        truth.borrow_mut().learn(entry.at, &entry.payload);
        assert!(found.last().is_none_or(|&last| last < entry.at), "out of order at {}", entry.at);
        found.push(entry.at);
    }
    let mut truth = truth.borrow_mut();
    let needed = left.needed;
    assert!(
        needed <= truth.asked,
        "entries before {needed} were given up, and only {} was asked for",
        truth.asked
    );
    let mut older = truth.acknowledged.iter().filter(|at| at.session < log.session());
    let lost = older.find(|at| **at >= needed && found.binary_search(at).is_err());
    assert_eq!(lost, None, "session {} found {found:?}, needed {needed}", log.session());
    truth.counts.took_over += 1;
    Ok(log)
}

/// One process: takes the log over and appends until it is replaced.
async fn own(bucket: SimBucket, truth: Rc<RefCell<Truth>>, mut rng: StdRng) {
    let log = match take_over(&bucket, &truth).await {
        Err(Error::Replaced | Error::Unavailable(_)) => return,
        log => log.unwrap(),
    };
    let mut last = None;
    loop {
        let payload: [u8; 8] = rng.random();
        match log.append(&payload).await {
            Ok(at) => {
                let mut truth = truth.borrow_mut();
                truth.learn(at, &payload);
                truth.acknowledged.push(at);
                truth.counts.appended += 1;
                last = Some(at);
            }
            Err(Error::Unconfirmed { .. }) => truth.borrow_mut().counts.unconfirmed += 1,
            Err(Error::Unavailable(_)) => {}
            Err(Error::Replaced) => {
                truth.borrow_mut().counts.replaced += 1;
                return;
            }
            Err(error) => panic!("{error}"),
        }
        if let Some(last) = last.filter(|_| rng.random_bool(0.1)) {
            {
                let mut truth = truth.borrow_mut();
                truth.asked = truth.asked.max(last);
            }
            truth.borrow_mut().counts.trimmed += usize::from(log.trim(last).await.is_ok());
        }
        if rng.random_bool(0.2) {
            sleep(Duration::from_millis(rng.random_range(0..400))).await;
        }
    }
}

/// Runs a process, and stops it altogether during `pause`.
async fn paused(process: impl Future<Output = ()>, from: Instant, until: Instant) {
    let mut process = pin!(process);
    let mut awake = pin!(sleep_until(until));
    std::future::poll_fn(|context| {
        if (from..until).contains(&Instant::now()) && awake.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        process.as_mut().poll(context)
    })
    .await;
}

async fn history(seed: u64) -> Counts {
    let mut rng = StdRng::seed_from_u64(seed);
    let faults = Faults {
        delay: Duration::from_millis(rng.random_range(1..200)),
        slow: rng.random_range(0.0..0.05),
        refused: rng.random_range(0.0..0.2),
        unanswered: rng.random_range(0.0..0.2),
        conflicts: rng.random_range(0.0..0.1),
        ignores_conditions: false,
        read_only: false,
    };
    let bucket = SimBucket::new(seed, faults);
    let truth = Rc::new(RefCell::new(Truth::default()));
    let (processes, mut running) = (tokio::task::LocalSet::new(), Vec::new());
    for _ in 0..rng.random_range(2..6) {
        let begin = Instant::now() + Duration::from_millis(rng.random_range(0..20_000));
        let pause = begin + Duration::from_millis(rng.random_range(0..5_000));
        let wake = pause + Duration::from_millis(rng.random_range(0..20_000));
        let death = begin + Duration::from_millis(rng.random_range(1_000..30_000));
        let process = own(bucket.clone(), Rc::clone(&truth), StdRng::seed_from_u64(rng.random()));
        running.push(processes.spawn_local(async move {
            sleep_until(begin).await;
            _ = timeout_at(death, paused(process, pause, wake)).await;
        }));
    }
    processes.await;
    for process in running {
        process.await.expect("no process found a fault");
    }
    bucket.set_faults(Faults::default());
    take_over(&bucket, &truth).await.expect("the last owner");
    truth.borrow().counts
}

#[test]
fn sh_05_no_acknowledged_entry_is_lost_when_the_owner_of_the_log_changes() {
    let number = |name: &str| env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let first = number("NARAD_SEED").unwrap_or(1);
    let histories = number("NARAD_CASES").unwrap_or(scaled(10_000));
    let mut all = Counts::default();
    for seed in first..first + histories {
        let outcome = std::panic::catch_unwind(|| {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            runtime.unwrap().block_on(history(seed))
        });
        let counts = outcome.unwrap_or_else(|_| panic!("repeat it with NARAD_SEED={seed} NARAD_CASES=1"));
        all.appended += counts.appended;
        all.replaced += counts.replaced;
        all.unconfirmed += counts.unconfirmed;
        all.took_over += counts.took_over;
        all.trimmed += counts.trimmed;
    }
    println!("{histories} histories: {all:?}");
    let Counts { appended, replaced, unconfirmed, took_over, trimmed } = all;
    let least = appended.min(replaced).min(unconfirmed).min(took_over).min(trimmed);
    assert!(histories < 1_000 || least > 0, "too few faults to show anything");
}
