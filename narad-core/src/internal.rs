//! For Narad's own crates. Not promised: any release can change or remove these items.

pub use crate::format::name::{Rewritten, SegmentName};
