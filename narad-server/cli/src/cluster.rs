//! `narad cluster`: shows nodes and shards, drains a node, and places a shard.

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    client::{Client, cluster::Shard, model::Member},
    error::{CliError, Outcome},
    output::{Output, table},
};

/// How often the owners are looked at.
const LOOK: Duration = Duration::from_millis(200);
/// How long a command waits for its hand-overs.
const PATIENCE: Duration = Duration::from_secs(120);

/// The subcommands of `narad cluster`.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum ClusterCommand {
    /// List the living nodes
    Members,
    /// List the shards, with their owners
    Shards,
    /// Make a node give its shards away, and wait until it has none
    #[command(
        after_help = "The node still answers requests. It takes no shards, even after a restart, until you cancel the drain."
    )]
    Drain {
        /// The name of the node
        node: String,
        /// Only say whether that is possible
        #[arg(long)]
        dry_run: bool,
        /// Let the node take shards again
        #[arg(long, conflicts_with = "dry_run")]
        cancel: bool,
    },
    /// Hand the whole shard of a partition over to a node
    #[command(after_help = "Nothing is copied. The shard stays there until that node is drained or ends.")]
    Move {
        /// The topic
        topic: String,
        /// Its partition, counted from 0
        partition: u32,
        /// The name of the node
        #[arg(long, value_name = "NODE")]
        to: String,
    },
}

/// Runs the command.
pub(super) async fn run(
    command: ClusterCommand,
    client: &Client,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    match command {
        ClusterCommand::Members => {
            // This says why, if the broker is no node or the user no admin.
            client.shards().await?;
            let names = ["NODE", "ADDRESS", "SHARDS", "PARTITIONS", "VERSION", "ROLE"];
            list(
                out,
                &client.members().await?.members,
                names,
                [false, false, true, true, false, false],
                member_row,
            )?;
        }
        ClusterCommand::Shards => {
            let owner = |shard: &Shard| shard.owner_node.clone().unwrap_or_else(|| "-".to_owned());
            let row = |shard: &Shard| [shard.shard.to_string(), owner(shard), shard.partitions.to_string()];
            list(out, &client.shards().await?, ["SHARD", "OWNER", "PARTITIONS"], [true, false, true], row)?;
        }
        ClusterCommand::Drain { node, dry_run: true, .. } => {
            if let Some(reason) = client.try_drain(&node).await?.reasons.pop() {
                return Err(CliError::Other(reason.message.into()));
            }
            say(
                out,
                format!("node {node} can be drained"),
                json!({ "node": node, "would_decommission": true }),
            )?;
        }
        ClusterCommand::Drain { node, cancel: true, .. } => {
            client.set_draining(&node, false).await?;
            say(out, format!("node {node} takes shards again"), json!({ "node": node, "draining": false }))?;
        }
        ClusterCommand::Drain { node, .. } => {
            client.set_draining(&node, true).await?;
            wait_for(client, |shard| shard.owner_node.as_ref() != Some(&node)).await?;
            say(out, format!("node {node} owns no shards"), json!({ "node": node, "draining": true }))?;
        }
        ClusterCommand::Move { topic, partition, to } => {
            let moved = client.begin_move(&topic, partition, &to).await?;
            wait_for(client, |shard| shard.shard != moved || shard.owner_node.as_ref() == Some(&to)).await?;
            say(out, format!("node {to} owns shard {moved}"), json!({ "shard": moved, "owner_node": to }))?;
        }
    }
    Ok(Outcome::Complete)
}

fn member_row(member: &Member) -> [String; 6] {
    let roles = [("leader", member.leader), ("draining", member.draining)];
    let roles: Vec<_> = roles.into_iter().filter(|(_, has)| *has).map(|(role, _)| role).collect();
    let (shards, partitions) = (member.owned_shards.to_string(), member.owned_partitions.to_string());
    [
        member.id.clone(),
        member.addr.clone(),
        shards,
        partitions,
        member.version.clone().unwrap_or_default(),
        roles.join(", "),
    ]
}

fn list<T: serde::Serialize, const N: usize>(
    out: &mut Output,
    items: &[T],
    names: [&str; N],
    numeric: [bool; N],
    row: impl Fn(&T) -> [String; N],
) -> std::io::Result<()> {
    if out.is_json() {
        return items.iter().try_for_each(|item| out.object(item));
    }
    out.line(table(names, numeric, &items.iter().map(row).collect::<Vec<_>>()))
}

fn say(out: &mut Output, text: String, object: serde_json::Value) -> std::io::Result<()> {
    if out.is_json() { out.object(&object) } else { out.line(text) }
}

/// Waits until each shard `is_right`.
async fn wait_for(client: &Client, is_right: impl Fn(&Shard) -> bool) -> Result<(), CliError> {
    let begun = Instant::now();
    while let Some(shard) = client.shards().await?.into_iter().find(|shard| !is_right(shard)) {
        if begun.elapsed() > PATIENCE {
            let reason = format!(
                "shard {} has not moved yet; `narad server report` at its owner may say why",
                shard.shard
            );
            return Err(CliError::Other(reason.into()));
        }
        sleep(LOOK).await;
    }
    Ok(())
}
