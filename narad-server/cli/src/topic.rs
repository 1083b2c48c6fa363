//! `narad topic`: creates, lists, shows, changes and deletes topics.

use clap::{Args, Subcommand};
use narad_core::units::duration;
use serde::Serialize;
use serde_json::{Value, json, value::RawValue};

use crate::{
    client::Client,
    compaction::{self, CompactionCommand},
    error::{CliError, Outcome},
    groups::{self, GroupCommand},
    links::{self, LinkCommand},
    output::Output,
    quotas::Quotas,
    schema::{self, SchemaArgs, SchemaFile},
    seek::{self, SeekCommand},
    topic_text::{field, info, list, list_directories, show, show_adopted},
    transaction::{self, EndTransactionArgs},
    trim::{self, TrimArgs},
};

/// The subcommands of `narad topic`.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic
    #[command(visible_alias = "create")]
    Add(AddArgs),
    /// List the topics by name
    #[command(visible_alias = "list")]
    Ls,
    /// Show a topic and what its partitions hold
    Info(InfoArgs),
    /// Change a topic's settings
    Edit(EditArgs),
    /// Delete the messages of a partition below an offset
    Trim(TrimArgs),
    /// Turn a directory below topics/ into a topic, such as restored or quarantined data
    Adopt(AdoptArgs),
    /// Give up messages that are damaged or whose files are missing, and serve their partitions again
    AcceptLoss {
        /// The topic
        topic: String,
    },
    /// Commit or abort a transaction of Kafka whose outcome is unknown
    EndTransaction(EndTransactionArgs),
    /// Delete a topic and every message in it
    #[command(visible_alias = "delete")]
    Rm {
        /// The topic
        topic: String,
        /// Accepted and ignored: the command never asks
        #[arg(short, long, hide = true)]
        force: bool,
    },
    /// Show or remove a topic's JSON Schema
    Schema(SchemaArgs),
    #[command(flatten)]
    Link(LinkCommand),
    #[command(flatten)]
    Group(GroupCommand),
    #[command(flatten)]
    Seek(SeekCommand),
    #[command(flatten)]
    Compaction(CompactionCommand),
}

/// The topic to create. Missing settings get the broker's defaults.
#[derive(Debug, Args, Serialize)]
pub struct AddArgs {
    /// Its name: 1 to 200 of A-Z a-z 0-9 . _ -
    #[serde(rename = "name")]
    topic: String,
    #[command(flatten)]
    #[serde(flatten)]
    settings: NewSettings,
    #[command(flatten)]
    #[serde(flatten)]
    policy: Policy,
    #[command(flatten)]
    #[serde(skip)]
    schema: SchemaFile,
    /// Make it a child of this topic: every message of the parent is copied to it
    #[arg(long, value_name = "TOPIC")]
    #[serde(skip_serializing_if = "Option::is_none")]
    parent: Option<String>,
    /// How old a message of the parent must be before it is copied, such as 10m; such a child takes no other messages
    #[arg(long, value_name = "DURATION", value_parser = millis, requires = "parent")]
    #[serde(rename = "fanout_delay_ms", skip_serializing_if = "Option::is_none")]
    delay: Option<u64>,
}

/// The directory to turn into a topic. It keeps the settings in its topic.json. Without that file, give --partitions,
/// and --ordered if the topic was ordered.
#[derive(Debug, Args)]
pub struct AdoptArgs {
    /// The directory's name below topics/; without one, lists the directories without a topic
    directory: Option<String>,
    #[command(flatten)]
    settings: NewSettings,
}

/// The topic to show.
#[derive(Debug, Args)]
pub struct InfoArgs {
    /// The topic
    topic: String,
    /// Show only this partition
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// Show the lag of this consumer group instead of the default one. A group of Kafka is `kafka:NAME`
    #[arg(long, value_name = "G")]
    group: Option<String>,
}

/// The topic to change. At least one setting must be given.
#[derive(Debug, Args, Serialize)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args([
    "partitions", "retention", "codec", "max_in_flight_per_partition", "max_acked_ahead_per_partition", "durability", "dead_letter", "max_deliveries",
    "max_bytes_per_second", "max_messages_per_second", "max_bytes", "compaction", "file",
]))]
pub struct EditArgs {
    /// The topic
    #[serde(skip)]
    topic: String,
    #[command(flatten)]
    #[serde(flatten)]
    settings: Settings,
    #[command(flatten)]
    #[serde(flatten)]
    policy: Policy,
    #[command(flatten)]
    #[serde(skip)]
    schema: SchemaFile,
}

/// The settings of a new topic, as `/v1` names them. The broker checks their bounds.
#[derive(Debug, Args, Serialize)]
struct NewSettings {
    #[command(flatten)]
    #[serde(flatten)]
    settings: Settings,
    /// How long a consumer may keep a message before others get it, such as 30s; fixed once created
    #[arg(long = "visibility-timeout", alias = "visibility", value_name = "DURATION", value_parser = visibility)]
    #[serde(skip_serializing_if = "Option::is_none")]
    visibility_timeout_ms: Option<u64>,
    /// Deliver the messages of a key one at a time, in order; fixed once created
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ordered: bool,
    /// In a cluster: keep all partitions in one shard, so that each batch is stored whole; fixed once created
    #[arg(long = "no-spread", action = clap::ArgAction::SetFalse)]
    #[serde(rename = "spread", skip_serializing_if = "Clone::clone")]
    may_spread: bool,
    /// In a cluster: spread the partitions over the shards, even if there are no more than the default
    #[arg(long, conflicts_with = "may_spread")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    spread: bool,
}

/// The settings that can change.
#[derive(Debug, Args, Serialize)]
struct Settings {
    /// The number of partitions; it can grow, never shrink
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<u32>,
    /// How long messages are kept, as 7d or 12h; `forever` keeps them all. Or a retention policy of the broker: its
    /// name, or a JSON object with its name and keys
    #[arg(long, value_name = "DURATION|POLICY", value_parser = retention)]
    #[serde(flatten)]
    retention: Option<Retention>,
    /// The codec of new messages: its name, or a JSON object with its name and keys. Older messages stay readable
    #[arg(long, value_name = "CODEC", value_parser = plugin)]
    #[serde(skip_serializing_if = "Option::is_none")]
    codec: Option<Value>,
    /// Maximum number of messages per partition that consumers may hold at once
    #[arg(long = "max-in-flight", value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_in_flight_per_partition: Option<u32>,
    /// How many messages can be acked behind one that keeps failing before /readyz names it
    #[arg(long = "max-acked-ahead", value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_acked_ahead_per_partition: Option<u32>,
    /// `shared` if the broker's bucket keeps the messages, `local` if only its disk does
    #[arg(long, value_name = "WHERE", value_parser = ["shared", "local"])]
    #[serde(skip_serializing_if = "Option::is_none")]
    durability: Option<String>,
    /// The topic that gets messages which consumers reject or fail to process; an empty name removes the setting
    #[arg(long, value_name = "TOPIC")]
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter: Option<String>,
    /// How often a message is delivered before it goes to the dead-letter topic; 0 for no limit
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_deliveries: Option<u32>,
    #[command(flatten)]
    #[serde(flatten)]
    quotas: Quotas,
}

/// The compaction policy. An adopted directory keeps the one that it had.
#[derive(Debug, Args, Serialize)]
struct Policy {
    /// Remove messages that later ones replace: `latest` keeps the last of each key, `tombstones` all until a tombstone
    /// deletes their key, `none` all. Or a JSON object with the policy's name and keys
    #[arg(long, value_name = "POLICY", value_parser = plugin)]
    #[serde(skip_serializing_if = "Option::is_none")]
    compaction: Option<Value>,
}

/// How long messages are kept.
#[derive(Debug, Clone, PartialEq, Serialize)]
enum Retention {
    /// Delete messages that are older, in milliseconds; 0 keeps them all.
    #[serde(rename = "retention_ms")]
    Age(u64),
    /// Use a retention policy of the broker.
    #[serde(rename = "retention")]
    Policy(Value),
}

/// The body of a request: the arguments, and the content of the schema's file.
#[derive(Serialize)]
struct WithSchema<T> {
    #[serde(flatten)]
    args: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Box<RawValue>>,
}

/// Runs the command.
pub(super) async fn run(
    command: TopicCommand,
    client: &Client,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    match command {
        TopicCommand::Add(args) => {
            let topic = WithSchema { schema: args.schema.read()?, args };
            show(&client.create_topic(&topic).await?, "created", out)?;
        }
        TopicCommand::Ls => list(client, out).await?,
        TopicCommand::Info(InfoArgs { topic, partition, group }) => {
            info(&client.topic_of_group(&topic, partition, group.as_deref()).await?, out)?;
        }
        TopicCommand::Edit(args) => {
            let change = WithSchema { schema: args.schema.read()?, args: &args };
            let topic = client.edit_topic(&args.topic, &change).await?;
            show(&topic, "changed", out)?;
            if let Some(reason) = field(&topic, "unserved") {
                out.remark(reason);
            }
        }
        TopicCommand::Trim(args) => trim::run(args, client, out).await?,
        TopicCommand::Adopt(AdoptArgs { directory: Some(directory), settings }) => {
            show_adopted(&client.adopt(&directory, &settings).await?, client, out).await?;
        }
        TopicCommand::Adopt(_) => list_directories(client, out).await?,
        TopicCommand::AcceptLoss { topic } => {
            show(&client.accept_loss(&topic).await?, "accepted any loss in", out)?;
        }
        TopicCommand::EndTransaction(args) => transaction::run(args, client, out).await?,
        TopicCommand::Rm { topic, force: _ } => {
            client.delete_topic(&topic).await?;
            out.result(&json!({ "topic": topic, "deleted": true }), format_args!("deleted {topic}"))?;
        }
        TopicCommand::Schema(args) => schema::show(&args, client, out).await?,
        TopicCommand::Link(command) => links::run(command, client, out).await?,
        TopicCommand::Group(command) => groups::run(command, client, out).await?,
        TopicCommand::Seek(command) => seek::run(command, client, out).await?,
        TopicCommand::Compaction(command) => compaction::run(command, client, out).await?,
    }
    Ok(Outcome::Complete)
}

/// Adopts a restored directory as a topic.
pub(super) async fn adopt(directory: &str, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    show_adopted(&client.adopt(directory, &json!({})).await?, client, out).await?;
    Ok(Outcome::Complete)
}

fn retention(text: &str) -> Result<Retention, String> {
    if text == "forever" {
        return Ok(Retention::Age(0));
    }
    if text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '{') {
        return plugin(text).map(Retention::Policy);
    }
    match millis(text)? {
        // For the broker, 0 means for ever.
        0 => Err("write `forever` to keep all messages".to_owned()),
        age => Ok(Retention::Age(age)),
    }
}

/// Parses a plugin: a name, or a JSON object with a `name`.
fn plugin(text: &str) -> Result<Value, String> {
    if !text.starts_with('{') {
        return Ok(Value::from(text));
    }
    let spec: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    match spec.get("name") {
        Some(Value::String(_)) => Ok(spec),
        _ => Err("a plugin is a name, or a JSON object with a \"name\"".to_owned()),
    }
}

/// Parses a duration, and returns its whole milliseconds.
pub(super) fn millis(text: &str) -> Result<u64, String> {
    let duration = duration::parse(text).map_err(|error| error.to_string())?;
    Ok(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

fn visibility(text: &str) -> Result<u64, String> {
    match millis(text)? {
        // For the broker, 0 means the default.
        0 => Err("the shortest is 1ms".to_owned()),
        timeout => Ok(timeout),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_is_an_age_or_a_policy() {
        assert_eq!(retention("forever"), Ok(Retention::Age(0)));
        assert_eq!(retention("1h"), Ok(Retention::Age(3_600_000)));
        assert_eq!(retention("size"), Ok(Retention::Policy("size".into())));
        let object = json!({ "name": "size", "max_bytes": 5 });
        assert_eq!(retention(&object.to_string()), Ok(Retention::Policy(object)));
        assert!(retention("{\"max_bytes\":5}").is_err_and(|why| why.contains("name")));
        assert!(retention("0s").is_err_and(|why| why.contains("forever")) && visibility("1us").is_err());
    }
}
