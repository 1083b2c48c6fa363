//! Seeded histories of a whole broker on the simulated disk and the manual clock, with and without a bucket, with
//! three shards, and on three nodes.
//!
//! A history mixes what clients do (`clients.rs`, `records.rs`, `late_readers.rs`, `dead_letters.rs`) with what operators do
//! (`operators.rs`, `seeks.rs`, `recoveries.rs`, `lost_end.rs`), at times beside a partition that stays broken (`broken.rs`).
//! After each step, `history.rs` reads the topics and compares them with a model of the documented rules (`model.rs`,
//! `retention.rs`). `figures.rs` and `counts.rs` do the same with what the broker reports. At the end, `space.rs` checks
//! that retention deletes what it must.
//! `compacted.rs` has histories of compacted topics, with a model of their own. `protocols/` has those in which SQS and
//! Kafka write and read too.
//! Only `machine.rs` and `nodes.rs` know how a broker is started; all else goes through `Session` or a socket.
//!
//! `NARAD_HISTORIES=1000` runs more seeds, and `NARAD_SEED` names the first one. Odd seeds have a bucket. A seed fixes
//! the random choices but not the timing of the broker's threads, so a finding can need several runs to show again.

mod broken;
mod clients;
mod compacted;
mod counts;
mod dead_letters;
mod figures;
mod history;
mod late_readers;
mod lost_end;
mod machine;
mod model;
mod nodes;
mod operators;
mod protocols;
mod records;
mod recoveries;
mod retention;
mod scripts;
mod seeks;
mod space;

use std::time::{Duration, Instant};

use history::History;
use machine::Shape;
use narad_core::internal::testkit::scaled;
use rand::RngExt;

const STEPS: usize = 80;
const HISTORIES: u64 = 48;

#[test]
fn accepted_messages_are_delivered_on_a_disk() {
    run_seeds(Shape::Single, HISTORIES, |seed| seed % 2 == 0);
}

#[test]
fn accepted_messages_are_delivered_with_a_bucket() {
    run_seeds(Shape::Single, HISTORIES, |seed| seed % 2 == 1);
}

#[test]
fn three_shards_deliver_accepted_messages() {
    run_seeds(Shape::Shards, HISTORIES / 4, |_| true);
}

#[test]
fn three_nodes_deliver_accepted_messages() {
    run_seeds(Shape::Nodes, HISTORIES / 6, |_| true);
}

fn run_seeds(shape: Shape, count: u64, takes: fn(&u64) -> bool) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, count) = (number("NARAD_SEED", 0), number("NARAD_HISTORIES", scaled(count)));
    let seeds = (0..count).map(|index| first.wrapping_add(index)).filter(takes);
    let steps = async |history: &mut History| {
        if history.rng.random_bool(0.4) {
            history.expect_late_reader().await;
        }
        for _ in 0..STEPS {
            history.step().await;
        }
    };
    let failed: Vec<u64> =
        seeds.filter(|&seed| std::panic::catch_unwind(|| run_on(shape, seed, steps)).is_err()).collect();
    assert!(failed.is_empty(), "repeat each of {failed:?} with NARAD_HISTORIES=1 NARAD_SEED=…");
}

fn run(seed: u64, steps: impl AsyncFnOnce(&mut History)) {
    run_on(Shape::Single, seed, steps);
}

fn run_on(shape: Shape, seed: u64, steps: impl AsyncFnOnce(&mut History)) {
    block_on(async {
        let mut history = History::begin(seed, shape).await;
        steps(&mut history).await;
        history.end().await;
    });
}

fn block_on<T>(history: impl Future<Output = T>) -> T {
    // The broker's tasks sleep on tokio's clock. It is paused so that it can jump with the manual clock.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.spawn(follow_real_time());
    let result = runtime.block_on(Box::pin(history));
    runtime.shutdown_background();
    result
}

/// Moves tokio's clock at the real pace. The blocking task keeps it from skipping ahead while the engine's threads work.
async fn follow_real_time() {
    const TICK: Duration = Duration::from_millis(1);
    let mut before = Instant::now();
    while tokio::task::spawn_blocking(|| std::thread::sleep(TICK)).await.is_ok() {
        let passed = std::mem::replace(&mut before, Instant::now()).elapsed();
        tokio::time::advance(passed.min(50 * TICK)).await;
    }
}
