//! For Narad's own crates. Not promised: any release can change or remove these items.

pub use crate::format::name::{Rewritten, SegmentName};

/// The scope and the steps of a request, and the sampler.
#[cfg(feature = "engine")]
pub mod trace {
    pub use crate::trace::{
        Parent, QUICK, Scope, int, is_traced, is_untraced, sample, set_sampler, step,
    };
}
