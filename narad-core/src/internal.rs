//! For Narad's own crates. Not promised: any release can change or remove these items.

pub use crate::{
    disk::internal::*,
    format::{
        internal::*,
        name::{Rewritten, SegmentName},
    },
    plugin::internal::*,
};
#[cfg(feature = "engine")]
pub use crate::{log::internal::*, runtime::internal::*, segment::CacheStats, store::internal::*};

/// Counts in words.
pub mod count {
    pub use crate::units::count::*;
}

/// Reads the files of a log without opening it.
#[cfg(feature = "engine")]
pub mod inspect {
    pub use crate::log::inspect::*;
}

/// What the engine counts: failures, each log's work, and each call into a plugin.
#[cfg(feature = "engine")]
pub mod metrics {
    pub use crate::metrics::*;
}

/// The faults of the simulated disk, and seeds.
#[cfg(feature = "testkit")]
pub mod testkit {
    pub use crate::testkit::internal::*;
}

/// Text as people save it, and as a terminal can show it.
pub mod text {
    pub use crate::units::text::*;
}

/// Points in time as people write them.
pub mod time {
    pub use crate::units::time::*;
}

/// The scope and the steps of a request, and the sampler.
#[cfg(feature = "engine")]
pub mod trace {
    pub use crate::trace::*;
}
