//! `narad topic groups` and `narad topic redrive`: lists consumer groups, and moves dead letters back.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};

use narad_core::internal::count::counted;
use serde_json::{Value, json};

use crate::{
    client::{
        Client,
        model::{PartitionStats, Redrive},
    },
    error::CliError,
    output::{Output, count_cell, progress},
    topic_text::time_text,
};

/// How many messages to move with one request.
const STEP: u64 = 100;

/// The subcommands for consumer groups and dead letters.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List a topic's consumer groups, and how far behind they are
    Groups {
        /// The topic
        topic: String,
        /// Delete this group with its position, instead of listing the groups
        #[arg(long, value_name = "G")]
        remove: Option<String>,
    },
    /// Move dead letters back to the topics and groups in which they died
    Redrive(RedriveArgs),
}

/// The dead letters to move.
#[derive(Debug, Args)]
pub struct RedriveArgs {
    /// The dead-letter topic
    topic: String,
    /// Move them to this topic, for all of its consumers
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Move only those that died in this group; '' is the default group
    #[arg(long, value_name = "G")]
    group: Option<String>,
    /// Move only those whose reason contains this text
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Runs the command.
pub(super) async fn run(command: GroupCommand, client: &Client, out: &mut Output) -> Result<(), CliError> {
    match command {
        GroupCommand::Groups { topic, remove: None } => groups(&topic, client, out).await,
        GroupCommand::Groups { topic, remove: Some(group) } => remove(&topic, &group, client, out).await,
        GroupCommand::Redrive(args) => redrive(&args, client, out).await,
    }
}

async fn groups(topic: &str, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let listed = client.groups(topic).await?;
    let groups: Vec<_> = listed.groups.into_iter().chain(listed.offset_groups).collect();

    if groups.is_empty() {
        out.remark(format_args!("{topic} has no groups; `narad sub {topic} --group NAME` creates one"));
        return Ok(());
    }
    let names = ["GROUP", "START", "LAG", "LAST USED"];
    Ok(out.list(&groups, names, [false, false, true, false], |group| {
        let start = match &group.start {
            Value::String(word) => word.clone(),
            Value::Null => "-".to_owned(),
            // The value is in milliseconds, but is shown to the second.
            time => time.as_u64().map_or_else(|| time.to_string(), |ms| time_text(&(ms / 1000).into())),
        };
        [
            group.name.clone(),
            start,
            count_cell(group.lag_messages, group.lag_exact),
            time_text(&group.last_active_at),
        ]
    })?)
}

async fn remove(topic: &str, group: &str, client: &Client, out: &mut Output) -> Result<(), CliError> {
    client.delete_group(topic, group).await?;
    let object = json!({ "topic": topic, "group": group, "deleted": true });
    Ok(out.result(&object, format_args!("deleted the group {group} of {topic}"))?)
}

async fn redrive(args: &RedriveArgs, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let partitions = client.topic(&args.topic, None).await?.partition_stats;
    let waiting: u64 = partitions.iter().filter_map(|stats: &PartitionStats| stats.lag_messages).sum();
    // A message that dies again comes back behind these ends.
    let ends: Vec<u64> = partitions.iter().map(|stats| stats.high_watermark.unwrap_or(u64::MAX)).collect();
    let is_selective = args.group.is_some() || args.reason.is_some();
    let mut request = Redrive {
        to: args.to.as_deref(),
        group: args.group.as_deref(),
        reason: args.reason.as_deref(),
        max: STEP,
        before: &ends,
        from: Vec::new(),
    };
    let progress = progress(Some(waiting), "{bar:30} {pos}/{len} messages  {per_sec}");
    let mut moved = 0;
    let mut stayed = BTreeSet::new();
    loop {
        match client.redrive(&args.topic, &request).await {
            Ok(step) => {
                stayed.extend(step.stayed);
                if step.moved == 0 {
                    break;
                }
                moved += step.moved;
                request.from = step.next;
            }
            Err(error) => {
                progress.finish_and_clear();
                if moved > 0 {
                    out.remark(format!("moved {} before this error", counted(moved, "message")));
                }
                return Err(error.into());
            }
        }
        progress.set_position(moved);
    }
    progress.finish_and_clear();
    if out.is_json() {
        return Ok(out.object(&json!({ "topic": args.topic, "moved": moved, "stayed": stayed }))?);
    }
    for cause in &stayed {
        out.remark(cause);
    }
    if moved == 0 && waiting > 0 && stayed.is_empty() {
        out.remark(if is_selective {
            "no message that can move has this group and reason"
        } else {
            "what is there stays: a consumer has it, or its time has not come"
        });
    }
    Ok(out.line(format_args!("moved {}", counted(moved, "message")))?)
}
