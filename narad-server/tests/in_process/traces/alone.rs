//! Gives a test a process of its own, so that it can set the subscriber and the sampler.

use std::env;

use narad_core::internal::testkit::is_alone_with;
use tokio::runtime::Builder;

use crate::traces::collector::ROTEL;

/// Runs the body of a `#[test]`.
pub(crate) fn alone(test: impl Future<Output = ()>) {
    let is_alone = is_alone_with(|command| {
        command.env_clear().env("OTEL_BSP_SCHEDULE_DELAY", "100").env("OTEL_BSP_MAX_QUEUE_SIZE", "100000");
        command.envs(env::vars_os().filter(|(name, _)| name == ROTEL || name == "NARAD_SEED"));
    });
    if is_alone {
        Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap().block_on(test);
    }
}
