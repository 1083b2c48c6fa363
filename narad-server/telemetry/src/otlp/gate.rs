//! Turns the creation of spans on and off. While their queue is full, creating them would cost a produce request
//! more than all other telemetry. When off, a span costs one read of a static.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tracing::{Metadata, callsite::rebuild_interest_cache, subscriber::Interest};
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    layer::{Context, Filter},
};

/// The switch for spans, on at first. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Gate(Arc<AtomicBool>);

impl Gate {
    pub(super) fn new() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }

    /// Turns spans on or off, for spans that begin from now on. A change re-evaluates every span's call site, which
    /// takes a fraction of a millisecond. So change it a few times a second at most.
    pub(super) fn set(&self, is_open: bool) {
        if self.0.swap(is_open, Ordering::Relaxed) != is_open {
            rebuild_interest_cache();
        }
    }

    fn lets_through(&self, metadata: &Metadata<'_>) -> bool {
        !metadata.is_span() || self.0.load(Ordering::Relaxed)
    }
}

/// The filter for spans while the gate is open.
#[derive(Debug)]
pub(super) struct Gated {
    pub(super) targets: Targets,
    pub(super) gate: Gate,
}

impl<S> Filter<S> for Gated {
    fn enabled(&self, metadata: &Metadata<'_>, context: &Context<'_, S>) -> bool {
        self.gate.lets_through(metadata) && Filter::<S>::enabled(&self.targets, metadata, context)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        // `never` means that tracing does not ask about this call site again until the gate changes.
        if self.gate.lets_through(metadata) {
            Filter::<S>::callsite_enabled(&self.targets, metadata)
        } else {
            Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Filter::<S>::max_level_hint(&self.targets)
    }
}
