//! Durations, sizes, times and text files as people write them, for settings, requests and commands.
//!
//! The parsers accept any text.

pub mod count;
pub mod duration;
pub mod secret;
pub mod size;
pub mod text;
pub mod time;
