//! What a [`Builder`](super::Builder) puts into the broker itself, with or without a server around it.

use narad_broker::Broker;
use narad_core::{plugin::Registry, runtime::RuntimeOptions};

/// The maximum number of file I/O threads, which start on demand. If the disk blocks the commits of many partitions,
/// some threads remain for the journal and for reads.
const IO_WORKERS: usize = 48;
/// Memory for decoded frames. It holds recent frames for consumers that keep up.
/// Older frames are in the operating system's cache.
const CACHE_BYTES: usize = 24 << 20;

type Install = Box<dyn FnOnce(&Broker) + Send>;

/// The parts of a broker that a program can replace.
pub(super) struct Custom {
    pub(super) registry: Registry,
    pub(super) runtime: RuntimeOptions,
    pub(super) hooks: Hooks,
}

/// The authenticator and the check for messages.
#[derive(Default)]
pub(super) struct Hooks {
    pub(super) authenticator: Option<Install>,
    pub(super) check: Option<Install>,
}

impl Custom {
    pub(super) fn new(registry: Registry) -> Self {
        let mut runtime = RuntimeOptions::default();
        runtime.workers = IO_WORKERS;
        runtime.cache_bytes = CACHE_BYTES;
        Self { registry, runtime, hooks: Hooks::default() }
    }
}

impl Hooks {
    /// Gives the hooks to a broker. Call it before any front end serves.
    pub(super) fn install(self, broker: &Broker) {
        [self.authenticator, self.check].into_iter().flatten().for_each(|install| install(broker));
    }
}
