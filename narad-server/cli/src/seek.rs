//! `narad topic seek` and `narad topic purge`: move a consumer group, and delete all messages of a topic.
//!
//! Neither repeats its request: a repeat would undo what consumers and producers have done in between.

use clap::{ArgGroup, Args, Subcommand};
use narad_core::internal::count::counted;
use serde_json::{Value, json};

use crate::{
    client::{Client, ClientError},
    error::CliError,
    output::{Output, at_most},
    replay::{is_small, unix_ms},
};

/// The commands that skip, repeat or delete messages.
#[derive(Debug, Subcommand)]
pub enum SeekCommand {
    /// Move a consumer group to the start, the end, an offset or a time
    Seek(SeekArgs),
    /// Delete all messages of a topic, and keep the topic with its groups
    #[command(
        after_help = "No group and no child gets these messages, even if it has not read them yet. Their leases end."
    )]
    Purge {
        /// The topic
        topic: String,
        /// Only say how many messages would be deleted
        #[arg(long)]
        dry_run: bool,
    },
}

/// The group to move, and where it goes on.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("place").required(true).args(["to", "offset"]),
    after_help = "The group's leases end. It gets every message from the new place on, as if for the first time."
)]
pub struct SeekArgs {
    /// The topic
    topic: String,
    /// The consumer group; the default one if absent. A group of Kafka is `kafka:NAME`
    #[arg(long, value_name = "G")]
    group: Option<String>,
    /// `earliest`, `latest`, a time such as 2026-01-31T09:00:00Z, or how long ago, such as 2h
    #[arg(long, value_name = "PLACE", value_parser = place)]
    to: Option<Value>,
    /// The next offset to deliver
    #[arg(long, value_name = "OFFSET", requires = "partition")]
    offset: Option<u64>,
    /// Move only in this partition
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// Only say how many messages would be skipped and repeated
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command.
pub(super) async fn run(command: SeekCommand, client: &Client, out: &mut Output) -> Result<(), CliError> {
    match command {
        SeekCommand::Seek(args) => seek(args, client, out).await,
        SeekCommand::Purge { topic, dry_run } => purge(&topic, dry_run, client, out).await,
    }
}

async fn purge(topic: &str, dry_run: bool, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let purged = client.purge(topic, dry_run).await?;
    if dry_run {
        warn_of_transactions(topic, client, out).await?;
    }
    let mut object =
        json!({ "topic": topic, "dry_run": dry_run, "deleted_messages": purged.deleted_messages });
    if let Some((fields, exact)) = object.as_object_mut().zip(purged.exact) {
        fields.insert("exact".to_owned(), exact.into());
    }
    let verb = if dry_run { "would delete" } else { "deleted" };
    let deleted = counted(purged.deleted_messages, "message");
    Ok(out.result(&object, format_args!("{verb} {}{deleted} of {topic}", at_most(purged.exact)))?)
}

/// Names the partitions in which a purge would delete messages that its count leaves out.
async fn warn_of_transactions(topic: &str, client: &Client, out: &mut Output) -> Result<(), CliError> {
    for stats in client.topic(topic, None).await?.partition_stats {
        if stats.rest.contains_key("open_transaction") {
            out.remark(format_args!(
                "partition {}: a transaction is open; a purge deletes its messages too, even if it commits later",
                stats.index
            ));
        }
    }
    Ok(())
}

async fn seek(args: SeekArgs, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let SeekArgs { topic, group, to, offset, partition, dry_run } = args;
    let body =
        json!({ "group": group, "to": to, "offset": offset, "partition": partition, "dry_run": dry_run });
    let mut sought = client.seek(&topic, &body).await;
    if let (Err(ClientError::Refused { message, .. }), Some(group)) = (&mut sought, &group)
        && message.ends_with(&format!("no consumer group {group}"))
    {
        message.extend(hint(client, &topic, group).await);
    }
    let sought = sought?;
    let verb = if dry_run { "would move" } else { "moved" };
    let group = group.map_or_else(|| "the default group".to_owned(), |name| format!("the group {name}"));
    let bound = at_most(sought.exact);
    let text = format!(
        "{verb} {group} of {topic}: {bound}{} to skip, {bound}{} to repeat, {} to end",
        counted(sought.skipped_messages, "message"),
        sought.repeated_messages,
        counted(sought.ended_leases, "lease"),
    );
    Ok(out.result(&sought, text)?)
}

/// Says what the user may have meant by a `group` that does not exist.
async fn hint(client: &Client, topic: &str, group: &str) -> Option<String> {
    let listed = client.groups(topic).await.map(|listed| listed.offset_groups).unwrap_or_default();
    let is_meant = |name: &String| name.split_once(':').is_some_and(|(_, own)| own == group);
    match listed.into_iter().map(|listed| listed.name).find(is_meant) {
        Some(name) => Some(format!("; use --group {name}")),
        None => (group == "default").then(|| "; omit --group to move the default group".to_owned()),
    }
}

fn place(text: &str) -> Result<Value, String> {
    match text {
        "earliest" | "latest" => Ok(text.into()),
        _ if is_small(text) => Err("for an offset, use --offset with --partition".to_owned()),
        _ => unix_ms(text).map(Value::from).map_err(|why| format!("neither earliest nor latest, and {why}")),
    }
}
