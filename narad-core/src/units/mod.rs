//! Durations, sizes and secrets as people write them, for settings, requests and commands.
//!
//! The parsers accept any text.

pub(crate) mod count;
pub mod duration;
pub mod secret;
pub mod size;
pub(crate) mod text;
pub(crate) mod time;
