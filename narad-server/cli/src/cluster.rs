//! `narad cluster`: shows nodes and shards, drains or forgets a node, places a shard, and moves partitions.

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    client::{
        Client,
        cluster::{DetailedMember, PartitionMove, Shard},
        model::Member,
    },
    error::{CliError, Outcome},
    local_partitions,
    output::{Output, or_dash},
};

/// How often the owners are looked at.
pub(crate) const LOOK: Duration = Duration::from_millis(200);
/// How long a command waits for its hand-overs.
const PATIENCE: Duration = Duration::from_secs(120);

/// How long a command waits while all its moves that are left are blocked.
pub(crate) const BLOCKED: Duration = Duration::from_secs(30);

/// The subcommands of `narad cluster`.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum ClusterCommand {
    /// List the living nodes, and dead ones with local partitions
    Members {
        /// Also ask each node for its backlog, and what does not work
        #[arg(long)]
        detail: bool,
    },
    /// List the shards, with their owners
    Shards,
    /// Make a node give its shards and local partitions away, and wait until it has none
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
    /// Forget a node that is gone, or the disk that it has lost
    #[command(
        after_help = "Without --accept-loss, this names the node's local partitions and changes nothing, if it has any."
    )]
    Forget {
        /// The name of the node
        node: String,
        /// Give up the messages of its local partitions, which begin anew on other nodes
        #[arg(long)]
        accept_loss: bool,
    },
    /// Hand the shard of a partition over to a node, or move the partition to another shard
    #[command(
        group = clap::ArgGroup::new("where").args(["to", "shard"]).required(true),
        after_help = "With --to, nothing is copied, and the shard stays there until that node is drained or ends.\n\
                      A partition of a local topic is copied to that node instead.\n\
                      With --shard, the move goes on if this command ends. The partition's own shard cancels it."
    )]
    Move {
        /// The topic
        topic: String,
        /// Its partition, counted from 0
        partition: u32,
        /// The node that is to own the whole shard, or to have the local partition
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// The shard that is to have the partition
        #[arg(long, value_name = "N")]
        shard: Option<u32>,
    },
    /// List the moves of partitions that are not finished
    Moves,
    /// Move partitions until they are spread evenly over the shards
    #[command(after_help = "The moves go on if this command ends.")]
    Spread {
        /// Only this topic. Otherwise all that were not created to stay in one shard
        topic: Option<String>,
    },
}

/// Runs the command.
pub(super) async fn run(
    command: ClusterCommand,
    client: &Client,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    match command {
        ClusterCommand::Members { detail: true } => {
            client.shards().await?;
            let names = ["NODE", "ADDRESS", "SHARDS", "PARTITIONS", "VERSION", "ROLE", "BACKLOG", "PROBLEMS"];
            let numeric = [false, false, true, true, false, false, true, false];
            out.list(&client.detailed_members().await?, names, numeric, detailed_row)?;
        }
        ClusterCommand::Members { detail: false } => {
            // This says why, if the broker is no node or the user no admin.
            client.shards().await?;
            let names = ["NODE", "ADDRESS", "SHARDS", "PARTITIONS", "VERSION", "ROLE"];
            let numeric = [false, false, true, true, false, false];
            out.list(&client.members().await?.members, names, numeric, member_row)?;
        }
        ClusterCommand::Shards => {
            let owner = |shard: &Shard| or_dash(shard.owner_node.as_ref());
            let row = |shard: &Shard| [shard.shard.to_string(), owner(shard), shard.partitions.to_string()];
            out.list(&client.shards().await?, ["SHARD", "OWNER", "PARTITIONS"], [true, false, true], row)?;
        }
        ClusterCommand::Drain { node, dry_run: true, .. } => {
            if let Some(reason) = client.try_drain(&node).await?.reasons.pop() {
                return Err(CliError::Other(reason.message.into()));
            }
            let object = json!({ "node": node, "would_decommission": true });
            out.result(&object, format!("node {node} can be drained"))?;
        }
        ClusterCommand::Drain { node, cancel: true, .. } => {
            client.set_draining(&node, false).await?;
            let object = json!({ "node": node, "draining": false });
            out.result(&object, format!("node {node} takes shards again"))?;
        }
        ClusterCommand::Drain { node, .. } => {
            client.set_draining(&node, true).await?;
            wait_for(client, |shard| shard.owner_node.as_ref() != Some(&node)).await?;
            local_partitions::wait_for_drain(client, &node).await?;
            out.result(&json!({ "node": node, "draining": true }), format!("node {node} owns no shards"))?;
        }
        ClusterCommand::Forget { node, accept_loss } => {
            local_partitions::forget(client, out, &node, accept_loss).await?;
        }
        ClusterCommand::Moves => {
            let names = ["TOPIC", "PARTITION", "FROM", "TO", "STATE", "REASON"];
            out.list(&client.moves().await?, names, [false, true, true, true, false, false], move_row)?;
        }
        ClusterCommand::Spread { topic } => {
            let is_own = |one: &PartitionMove| topic.as_ref().is_none_or(|topic| *topic == one.topic);
            let count = client.spread(topic.as_deref()).await?.into_iter().filter(is_own).count();
            wait_for_moves(client, is_own).await?;
            out.result(&json!({ "moves": count }), format!("the partitions are spread; moves: {count}"))?;
        }
        ClusterCommand::Move { topic, partition, shard: Some(shard), .. } => {
            client.move_partition(&topic, partition, shard).await?;
            wait_for_moves(client, |one| one.topic == topic && one.partition == partition).await?;
            let object = json!({ "topic": topic, "partition": partition, "shard": shard });
            out.result(&object, format!("shard {shard} has partition {partition} of {topic}"))?;
        }
        ClusterCommand::Move { topic, partition, to, shard: None } => {
            let to = to.ok_or_else(|| CliError::Other("give --to or --shard".into()))?;
            let Some(moved) = client.begin_move(&topic, partition, &to).await? else {
                wait_for_moves(client, |one| one.topic == topic && one.partition == partition).await?;
                let object = json!({ "topic": topic, "partition": partition, "owner_node": to });
                out.result(&object, format!("node {to} has partition {partition} of {topic}"))?;
                return Ok(Outcome::Complete);
            };
            wait_for(client, |shard| shard.shard != moved || shard.owner_node.as_ref() == Some(&to)).await?;
            let object = json!({ "shard": moved, "owner_node": to });
            out.result(&object, format!("node {to} owns shard {moved}"))?;
        }
    }
    Ok(Outcome::Complete)
}

fn member_row(member: &Member) -> [String; 6] {
    let roles = [
        ("leader", member.leader),
        ("draining", member.draining),
        ("dead", member.status == "dead"),
        ("lacks local partitions", member.status != "dead" && member.away_partitions > 0),
    ];
    let roles: Vec<_> = roles.into_iter().filter(|(_, has)| *has).map(|(role, _)| role).collect();
    let (shards, partitions) =
        (member.owned_shards.to_string(), (member.owned_partitions + member.away_partitions).to_string());
    [
        member.id.clone(),
        member.addr.clone(),
        shards,
        partitions,
        member.version.clone().unwrap_or_default(),
        roles.join(", "),
    ]
}

fn detailed_row(one: &DetailedMember) -> [String; 8] {
    let [id, addr, shards, partitions, version, role] = member_row(&one.member);
    let (backlog, problems) = match &one.node_status {
        Some(status) => (status.dispatch_backlog.to_string(), status.degraded.join("; ")),
        None => ("-".to_owned(), one.status_error.clone().unwrap_or_default()),
    };
    [id, addr, shards, partitions, version, role, backlog, problems]
}

fn move_row(one: &PartitionMove) -> [String; 6] {
    let place = |shard: Option<u32>, node: Option<&str>| {
        shard.map_or_else(|| format!("node {}", node.unwrap_or("-")), |shard| shard.to_string())
    };
    let (from, to) = (place(one.from_shard, one.from.as_deref()), place(one.to_shard, one.to.as_deref()));
    let partition = one.partition.to_string();
    [one.topic.clone(), partition, from, to, one.state.clone(), one.blocked.clone().unwrap_or_default()]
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

/// Waits until the moves that `is_own` selects are finished. A copy may take any time, but a blocked move may not.
pub(crate) async fn wait_for_moves(
    client: &Client,
    is_own: impl Fn(&PartitionMove) -> bool,
) -> Result<(), CliError> {
    let (mut left, mut blocked_for) = (usize::MAX, Duration::ZERO);
    loop {
        let moves: Vec<_> = client.moves().await?.into_iter().filter(&is_own).collect();
        let Some(PartitionMove { topic, partition, blocked, .. }) = moves.first() else { return Ok(()) };
        if std::mem::replace(&mut left, moves.len()) > moves.len() {
            blocked_for = Duration::ZERO;
        }
        if let Some(reason) = blocked.as_ref().filter(|_| moves.iter().all(|one| one.blocked.is_some())) {
            blocked_for += LOOK;
            if blocked_for > BLOCKED {
                let text =
                    format!("the move of {topic}/{partition} is blocked, and will be tried again: {reason}");
                return Err(CliError::Other(text.into()));
            }
        }
        sleep(LOOK).await;
    }
}
