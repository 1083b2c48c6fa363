//! Histories in which each protocol writes and each protocol reads: `/v1`, SQS, Kafka's groups and its share groups.
//!
//! They run beside retention, compaction, delays, redrives, a lost end, a backup and a restore (`steps.rs`). One oracle
//! judges all readers (`oracle.rs`). SQS and Kafka are used over their sockets (`sqs.rs`, `kafka.rs`), and `/v1` through
//! the session that its handlers call. `transactions/` has histories with transactions, and an oracle of its own.
#![cfg(all(feature = "kafka", feature = "sqs"))]

mod front_ends;
mod kafka;
mod oracle;
mod sqs;
mod steps;
mod transactions;

use std::{collections::BTreeSet, panic::catch_unwind};

use narad_core::internal::testkit::scaled;

use self::{
    oracle::{READERS, WRITERS},
    steps::Run,
};
use crate::histories::{block_on, machine::Shape};

const TOPIC: &str = "jobs";
const PARTITIONS: u32 = 3;
const STEPS: usize = 60;

#[test]
fn each_reader_gets_what_each_writer_has_sent() {
    run_seeds(Shape::Single, 18);
}

#[test]
fn each_reader_gets_what_each_writer_has_sent_to_three_shards() {
    run_seeds(Shape::Shards, 6);
}

#[test]
fn each_reader_gets_what_each_writer_has_sent_to_three_nodes() {
    run_seeds(Shape::Nodes, 3);
}

fn run_seeds(shape: Shape, count: u64) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (mut failed, mut pairs) = (Vec::new(), BTreeSet::new());
    let first = number("NARAD_SEED", 0);
    let seeds = number("NARAD_HISTORIES", count);
    let least = number("NARAD_HISTORIES", scaled(count));
    for index in 0..seeds {
        // A short run goes on until each reader has met each writer.
        if index >= least && pairs.len() == WRITERS.len() * READERS.len() {
            break;
        }
        let seed = first.wrapping_add(index);
        let history = async move {
            let mut run = Run::begin(seed, shape).await;
            for _ in 0..STEPS {
                run.step().await;
            }
            run.end().await
        };
        match catch_unwind(std::panic::AssertUnwindSafe(|| block_on(history))) {
            Ok(met) => pairs.extend(met),
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "repeat each of {failed:?} with NARAD_HISTORIES=1 NARAD_SEED=…");
    assert!(seeds < count || pairs.len() == WRITERS.len() * READERS.len(), "only {pairs:?} have met");
}
