//! `narad topic compact` and `narad topic erase`.

use std::{ffi::OsString, os::unix::ffi::OsStringExt};

use base64::{Engine, prelude::BASE64_STANDARD};
use clap::Subcommand;
use narad_core::internal::count::counted;
use serde_json::json;

use crate::{
    client::{Client, Compacted},
    error::CliError,
    output::{Output, human_bytes},
    retry::Retry,
};

/// The commands for topics with a compaction policy.
#[derive(Debug, Subcommand)]
pub enum CompactionCommand {
    /// Remove now all messages that later ones have replaced, and wait until that is done
    Compact {
        /// The topic
        topic: String,
    },
    /// Remove all messages of a key from a topic with a compaction policy, and from its children and dead letters
    Erase {
        /// The topic
        topic: String,
        /// The key
        key: OsString,
    },
}

/// Runs the command. Both requests can be repeated.
pub(super) async fn run(
    command: CompactionCommand,
    client: &Client,
    out: &mut Output,
) -> Result<(), CliError> {
    match command {
        CompactionCommand::Compact { topic } => {
            let (done, _) = Retry::FIRST.run(|| client.compact(&topic)).await;
            show(&format!("compacted {topic}"), &done?, out)
        }
        CompactionCommand::Erase { topic, key } => {
            let body = json!({ "key": BASE64_STANDARD.encode(key.into_vec()), "key_encoding": "base64" });
            let done = Retry::FIRST.run(|| client.erase(&topic, &body)).await.0?;
            show(&format!("erased the key from {topic} and its copies"), &done, out)?;
            if out.is_json() {
                return Ok(());
            }
            out.line("not reached:")?;
            out.line("  the key itself, in one tombstone for each partition")?;
            for other in done.other_topics.iter().flatten() {
                out.line(format_args!("  the originals in topic {other}; erase the key there too"))?;
            }
            Ok(out.line("  backups, dictionaries of zstd-dict, and files that were set aside as damaged or quarantined")?)
        }
    }
}

fn show(what: &str, done: &Compacted, out: &mut Output) -> Result<(), CliError> {
    let freed = human_bytes(done.replaced_bytes.saturating_sub(done.written_bytes));
    let text = format!("{what}: {} removed, {freed} freed", counted(done.removed_messages, "message"));
    Ok(out.result(done, text)?)
}
