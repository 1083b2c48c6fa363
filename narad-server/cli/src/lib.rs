//! The client side of the command `narad`: every command that talks to a broker or reads a log's files.
//!
//! Start with [`Command`], which lists the commands; each has its own module. They use the HTTP API `/v1`, or
//! narad-core to read files. This crate does not depend on the broker's code.
//!
//! This crate is a part of narad-server. Any release can change its items.

mod apply;
mod backup;
mod bench;
mod cluster;
mod command;
mod compaction;
mod contexts;
mod credentials;
mod ctx;
mod cursor;
mod error;
mod groups;
mod lines;
mod links;
mod local_partitions;
mod log;
mod output;
mod password;
mod peek;
mod pipe;
mod publish;
mod quotas;
mod renewal;
mod replay;
mod restore;
mod schema;
mod seek;
mod server;
mod settle;
mod style;
mod subscribe;
mod target;
mod terminal;
mod topic;
mod topic_text;
mod transaction;
mod trim;
mod user;

use narad_client::internal::{self as client, produce, retry};

pub use apply::{ApplyArgs, apply};
pub use cluster::ClusterCommand;
pub use command::{Command, adopt, broker_with_topic, run, run_cluster, run_server};
pub use error::{CliError, Outcome};
pub use log::OpenBucket;
pub use output::{Format, Output, complain, complaint, human_bytes, program, table};
pub use restore::restore_topic;
pub use server::ServerCommand;
pub use target::Target;
pub use terminal::block_on;

/// The heading in every command's help above the options that all commands share.
pub const EVERYWHERE: &str = "For every command";
