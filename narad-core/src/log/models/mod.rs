//! Concurrency tests ("models") in which several threads use one log. They run the real engine on the simulated disk,
//! under shuttle's scheduler. Shuttle picks the thread that continues at every lock, wait and atomic access. A model
//! ends when all its threads end. A thread left waiting is a deadlock, which shuttle reports.
//!
//! `cargo test -p narad-core --features shuttle,testkit --lib models`
//!
//! Each model runs under a number of random schedules, half of them with few preemptions (PCT). They are drawn from the
//! seed in `NARAD_SEED`, or from a random one, which is printed on failure. `NARAD_SCHEDULES` multiplies their number.
//! Shuttle also prints the failing schedule: put it into `NARAD_SCHEDULE` and run that one test to repeat the same
//! steps, for example under a debugger.
//!
//! Limits: shuttle knows no atomic ordering weaker than `SeqCst`, and no time. Code in here must block only through
//! `crate::sync`, and must use only shuttle's threads.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test")]

mod commit;
mod group_commit;
mod release;
mod rig;
mod sweep;
mod truncate;
mod wake;

use self::rig::{Rig, explore, offset, options, record, text};
