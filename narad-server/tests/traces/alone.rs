//! Gives a test a process of its own, so that it can set the subscriber and the sampler.

use std::{env, process::Command};

use tokio::runtime::Builder;

use crate::collector::ROTEL;

const ALONE: &str = "NARAD_TEST_ALONE";

/// Runs the body of a `#[test]`.
pub(crate) fn alone(test: impl Future<Output = ()>) {
    if env::var_os(ALONE).is_some() {
        return Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap().block_on(test);
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args([std::thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env_clear()
        .env(ALONE, "1")
        .env("OTEL_BSP_SCHEDULE_DELAY", "100")
        .env("OTEL_BSP_MAX_QUEUE_SIZE", "100000");
    command.envs(env::vars_os().filter(|(name, _)| name == ROTEL || name == "NARAD_SEED"));
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    print!("{report}");
    assert!(report.contains(" 1 passed;"), "{}", String::from_utf8_lossy(&output.stderr));
}
