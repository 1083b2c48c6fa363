//! `narad topic trim`: deletes the messages of a partition below an offset.

use clap::Args;
use serde_json::json;

use crate::{client::Client, error::CliError, output::Output};

/// The messages to delete.
#[derive(Debug, Args)]
#[command(
    after_help = "Consumers, groups and children never get these messages, even if they have not read them yet."
)]
pub struct TrimArgs {
    /// The topic
    topic: String,
    /// The partition
    #[arg(long, value_name = "P")]
    partition: u32,
    /// The first offset that stays; at most the high watermark
    #[arg(long, value_name = "OFFSET")]
    before: u64,
}

/// Runs the command.
pub(super) async fn run(args: TrimArgs, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let TrimArgs { topic, partition, before } = args;
    let oldest = client.trim(&topic, partition, before).await?;
    let object = json!({ "topic": topic, "partition": partition, "oldest_offset": oldest });
    out.result(&object, format_args!("partition {partition} of {topic} begins at offset {oldest}"))?;
    Ok(())
}
