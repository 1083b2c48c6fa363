//! The command `narad`: parses its arguments and runs the subcommands.
//!
//! Except for `serve` and `log`, every subcommand is an ordinary client of `/v1`.

mod args;
#[cfg(feature = "bucket")]
mod bucket;
#[cfg(not(feature = "bucket"))]
#[path = "no_bucket.rs"]
mod bucket;
mod completions;
mod config;
mod dispatch;
mod front_end_flags;
mod man;
mod new_directory;
mod plugin;
mod restore;

pub use self::{
    args::Args,
    dispatch::{main, main_with},
};
use self::{args::ServeArgs, dispatch::not_served};
