//! `narad topic end-transaction`: decides a transaction whose outcome is unknown.

use clap::Args;
use serde_json::json;

use crate::{client::Client, error::CliError, output::Output};

/// The transaction to end.
#[derive(Debug, Args)]
#[command(
    after_help = "`narad server report` names such transactions. The outcome holds in all their partitions, for good."
)]
pub struct EndTransactionArgs {
    /// The topic
    topic: String,
    /// The partition
    #[arg(long, value_name = "P")]
    partition: u32,
    /// The offset of the transaction's first message there
    #[arg(long, value_name = "OFFSET")]
    offset: u64,
    /// Readers get its messages after a commit, and never after an abort
    #[arg(long, value_parser = ["commit", "abort"])]
    outcome: String,
}

/// Runs the command.
pub(super) async fn run(args: EndTransactionArgs, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let EndTransactionArgs { topic, partition, offset, outcome } = args;
    let ended = client.end_transaction(&topic, partition, offset, &outcome).await?;
    let done = if outcome == "commit" { "committed" } else { "aborted" };
    let places = ended.join(", ");
    out.result(
        &json!({ "outcome": outcome, "ended": ended }),
        format_args!("{done} the transaction in {places}"),
    )?;
    Ok(())
}
