//! Seeded histories of a whole broker on the simulated disk and the manual clock, with and without a bucket.
//!
//! A history mixes what clients do (`clients.rs`) with what operators do (`operators.rs`). After each step, `history.rs`
//! reads the topics and compares them, and the broker's figures, with a model of the documented rules (`model.rs`).
//! Only `machine.rs` knows how a broker is started; all else goes through `Session`.
//!
//! `NARAD_HISTORIES=1000` runs more seeds, and `NARAD_SEED` names the first one. A seed fixes the random choices but
//! not the timing of the broker's threads, so a finding can need several runs to show again.
#![cfg(all(feature = "bucket", feature = "codec-aead"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod clients;
mod history;
mod machine;
mod model;
mod operators;

use std::time::Duration;

use history::History;

const STEPS: usize = 80;
const HISTORIES: u64 = 12;

#[test]
fn accepted_messages_are_delivered_on_a_disk() {
    run_seeds(false);
}

#[test]
fn accepted_messages_are_delivered_with_a_bucket() {
    run_seeds(true);
}

fn run_seeds(has_bucket: bool) {
    let count = std::env::var("NARAD_HISTORIES").map_or(HISTORIES, |count| count.parse().unwrap());
    let first = narad_core::testkit::seed();
    let fails = |&seed: &u64| std::panic::catch_unwind(|| run(seed, has_bucket)).is_err();
    let failed: Vec<u64> = (0..count).map(|index| first.wrapping_add(index)).filter(fails).collect();
    assert!(failed.is_empty(), "repeat each of {failed:?} with NARAD_HISTORIES=1 NARAD_SEED=…");
}

fn run(seed: u64, has_bucket: bool) {
    // The broker's tasks sleep on tokio's clock. It is paused so that it can jump with the manual clock.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.spawn(follow_real_time());
    runtime.block_on(Box::pin(async {
        let mut history = History::begin(seed, has_bucket).await;
        for _ in 0..STEPS {
            history.step().await;
        }
        history.end().await;
    }));
    runtime.shutdown_background();
}

/// Moves tokio's clock at the real pace. The blocking task keeps it from skipping ahead while the engine's threads work.
async fn follow_real_time() {
    const TICK: Duration = Duration::from_millis(1);
    while tokio::task::spawn_blocking(|| std::thread::sleep(TICK)).await.is_ok() {
        tokio::time::advance(TICK).await;
    }
}
