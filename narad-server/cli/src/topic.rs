//! `narad topic`: creates, lists, shows, changes and deletes topics.

use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use narad_core::units::{
    count::counted,
    duration::{self, shown},
    text::escaped,
};
use serde::Serialize;
use serde_json::{Number, Value, json, value::RawValue};

use crate::{
    client::{Client, model::Topic},
    error::{CliError, Outcome},
    groups::{self, GroupCommand},
    links::{self, LinkCommand},
    output::{Output, human_bytes, table},
    quotas::{self, Quotas},
    schema::{self, SchemaArgs, SchemaFile},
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
    /// Turn a directory below topics/ into a topic, such as restored or quarantined data
    Adopt(AdoptArgs),
    /// Give up messages whose disk or directory is missing, and serve their partitions again
    AcceptLoss {
        /// The topic
        topic: String,
    },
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

/// The directory to turn into a topic. Missing settings get the broker's defaults, with two exceptions: messages are
/// kept for ever, and the partitions are those in the directory.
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
    /// Show the lag of this consumer group instead of the default one
    #[arg(long, value_name = "G")]
    group: Option<String>,
}

/// The topic to change. At least one setting must be given.
#[derive(Debug, Args, Serialize)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args([
    "partitions", "retention", "codec", "max_in_flight_per_partition", "max_acked_ahead_per_partition", "durability", "dead_letter", "max_deliveries",
    "max_bytes_per_second", "max_messages_per_second", "max_bytes", "file",
]))]
pub struct EditArgs {
    /// The topic
    #[serde(skip)]
    topic: String,
    #[command(flatten)]
    #[serde(flatten)]
    settings: Settings,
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
    #[serde(skip_serializing_if = "Clone::clone")]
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
    /// Maximum number of messages per partition that may be acked ahead of the oldest unsettled one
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
        TopicCommand::Adopt(AdoptArgs { directory: Some(directory), settings }) => {
            show_adopted(&client.adopt(&directory, &settings).await?, client, out).await?;
        }
        TopicCommand::Adopt(_) => list_directories(client, out).await?,
        TopicCommand::AcceptLoss { topic } => {
            show(&client.accept_loss(&topic).await?, "nothing is missing any more in", out)?;
        }
        TopicCommand::Rm { topic, force: _ } => {
            client.delete_topic(&topic).await?;
            if out.is_json() {
                out.object(&json!({ "topic": topic, "deleted": true }))?;
            } else {
                out.line(format_args!("deleted {topic}"))?;
            }
        }
        TopicCommand::Schema(args) => schema::show(&args, client, out).await?,
        TopicCommand::Link(command) => links::run(command, client, out).await?,
        TopicCommand::Group(command) => groups::run(command, client, out).await?,
    }
    Ok(Outcome::Complete)
}

/// Adopts a restored directory as a topic.
pub(super) async fn adopt(directory: &str, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    show_adopted(&client.adopt(directory, &json!({})).await?, client, out).await?;
    Ok(Outcome::Complete)
}

/// Shows an adopted topic, and why the broker does not serve it, if it does not.
async fn show_adopted(topic: &Topic, client: &Client, out: &mut Output) -> Result<(), CliError> {
    show(topic, "adopted", out)?;
    // The topic is adopted even if this request fails.
    if let Ok(now) = client.topic(&topic.name, None).await
        && let Some(reason) = now.partition_stats.iter().find_map(|stats| stats.rest.get("reason")?.as_str())
    {
        out.remark(reason);
    }
    Ok(())
}

async fn list(client: &Client, out: &mut Output) -> Result<(), CliError> {
    let topics = client.all_topics().await?;
    if out.is_json() {
        return Ok(topics.iter().try_for_each(|topic| out.object(topic))?);
    }
    if topics.is_empty() {
        out.remark("no topics yet; `narad topic add NAME` creates one");
        return Ok(());
    }
    let rows: Vec<[String; 7]> = topics
        .iter()
        .map(|topic| {
            [
                topic.name.clone(),
                topic.partitions.to_string(),
                retention_of(topic),
                shown(topic.visibility_timeout_ms),
                field(topic, "role").unwrap_or_else(|| "-".to_owned()),
                field(topic, "owner").unwrap_or_else(|| "-".to_owned()),
                time_text(&topic.created_at),
            ]
        })
        .collect();
    let names = ["TOPIC", "PARTITIONS", "RETENTION", "VISIBILITY", "ROLE", "OWNER", "CREATED"];
    Ok(out.line(table(names, [false, true, false, false, false, false, false], &rows))?)
}

async fn list_directories(client: &Client, out: &mut Output) -> Result<(), CliError> {
    let found = client.directories().await?.directories;
    if out.is_json() {
        return Ok(found.iter().try_for_each(|directory| out.object(directory))?);
    }
    if found.is_empty() {
        out.remark("every directory has a topic");
        return Ok(());
    }
    let rows: Vec<[String; 5]> = found
        .into_iter()
        .map(|found| {
            let set_aside = if found.quarantined { "yes" } else { "no" };
            let id = found.id.unwrap_or_else(|| "-".to_owned());
            [found.directory, found.topic, id, found.partitions.to_string(), set_aside.to_owned()]
        })
        .collect();
    let names = ["DIRECTORY", "TOPIC", "ID", "PARTITIONS", "SET ASIDE"];
    Ok(out.line(table(names, [false, false, false, true, false], &rows))?)
}

/// Prints one line about a topic after a change.
fn show(topic: &Topic, done: &str, out: &mut Output) -> Result<(), CliError> {
    if out.is_json() {
        return Ok(out.object(topic)?);
    }
    let has_schema = field(topic, "schema_version").filter(|version| version != "0");
    let own = [
        ("codec", field(topic, "codec")),
        ("schema version", has_schema),
        ("dead letters", dead_letters(topic)),
    ];
    let own: String =
        own.into_iter().flat_map(|(name, value)| value.map(|value| format!(", {name} {value}"))).collect();
    let durability = field(topic, "durability")
        .map_or_else(String::new, |durability| format!(", durability {durability}"));
    let limits = quotas::text(&topic.rest).map_or_else(String::new, |limits| format!(", limits: {limits}"));
    Ok(out.line(format_args!(
        "{done} {}: {}, retention {}, visibility timeout {}{durability}{own}{limits}",
        topic.name,
        counted(u64::from(topic.partitions), "partition"),
        retention_of(topic),
        shown(topic.visibility_timeout_ms),
    ))?)
}

/// Says where dead letters go, and which ones.
fn dead_letters(topic: &Topic) -> Option<String> {
    let to = field(topic, "dead_letter")?;
    Some(match field(topic, "max_deliveries") {
        Some(most) => format!("to {to} after delivery {most}"),
        None => format!("to {to} only if rejected (see --max-deliveries)"),
    })
}

fn info(topic: &Topic, out: &mut Output) -> Result<(), CliError> {
    if out.is_json() {
        return Ok(out.object(topic)?);
    }
    let schema_version = field(topic, "schema_version").filter(|version| version != "0");
    let facts = [
        ("topic", Some(topic.name.clone())),
        ("id", Some(topic.id.clone())),
        ("partitions", Some(topic.partitions.to_string())),
        ("retention", Some(retention_of(topic))),
        ("visibility timeout", Some(shown(topic.visibility_timeout_ms))),
        ("max in flight", field(topic, "max_in_flight_per_partition")),
        ("max acked ahead", field(topic, "max_acked_ahead_per_partition")),
        ("durability", field(topic, "durability")),
        ("dead letters", field(topic, "dead_letter")),
        ("max deliveries", field(topic, "max_deliveries")),
        ("limits", quotas::text(&topic.rest)),
        ("order", field(topic, "ordered").map(|_| "one message of a key at a time".to_owned())),
        (
            "records",
            field(topic, "record_version").map(|version| {
                format!("version {version}, with headers or times, which the first release cannot read")
            }),
        ),
        ("created", Some(time_text(&topic.created_at))),
        ("codec", field(topic, "codec")),
        ("owner", field(topic, "owner")),
        ("linked", links::linked(topic)),
        ("schema version", schema_version),
    ];
    for (name, value) in facts.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        out.line(format_args!("{name:<20}{value}"))?;
    }
    if topic.partition_stats.is_empty() {
        return Ok(());
    }
    let known = |offset: Option<u64>| offset.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
    let rows: Vec<[String; 8]> = topic
        .partition_stats
        .iter()
        .map(|stats| {
            [
                stats.index.to_string(),
                // The broker reports all of these values or none.
                known(stats.high_watermark.and(stats.segments)),
                known(stats.oldest_offset),
                known(stats.next_offset),
                known(stats.high_watermark),
                known(stats.lag_messages),
                stats.high_watermark.and(stats.size_bytes).map_or_else(|| "-".to_owned(), human_bytes),
                stats.status.clone().unwrap_or_default(),
            ]
        })
        .collect();
    let names = ["PARTITION", "SEGMENTS", "OLDEST", "NEXT", "WATERMARK", "LAG", "SIZE", "STATUS"];
    out.line("")?;
    out.line(table(names, [true, true, true, true, true, true, true, false], &rows))?;
    for stats in &topic.partition_stats {
        if let Some((shard, node)) =
            stats.rest.get("shard").zip(stats.rest.get("owner_node").and_then(Value::as_str))
        {
            out.line(format_args!(
                "partition {}: in shard {shard} at {}",
                stats.index,
                escaped(if node.is_empty() { "no node" } else { node })
            ))?;
        } else if let Some(node) =
            stats.rest.get("owner_addr").and(stats.rest.get("owner_node")).and_then(Value::as_str)
        {
            out.line(format_args!("partition {}: on the disk of {}", stats.index, escaped(node)))?;
        }
        if let Some(reason) = stats.rest.get("reason").and_then(Value::as_str) {
            out.line(format_args!("partition {}: {}", stats.index, escaped(reason)))?;
        }
    }
    Ok(())
}

/// Returns a field of the broker's answer as text, or `None` if the topic has no such field.
fn field(topic: &Topic, name: &str) -> Option<String> {
    topic.rest.get(name).filter(|value| !value.is_null()).map(plugin_text)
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

fn retention_of(topic: &Topic) -> String {
    field(topic, "retention").unwrap_or_else(|| retention_text(topic.retention_ms))
}

fn plugin_text(spec: &Value) -> String {
    escaped(&spec.as_str().map_or_else(|| spec.to_string(), str::to_owned)).into_owned()
}

fn retention_text(ms: u64) -> String {
    if ms == 0 { "forever".to_owned() } else { shown(ms) }
}

pub(super) fn time_text(unix_seconds: &Number) -> String {
    let since_epoch = unix_seconds.as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    // RFC 3339 ends with the year 9999, and its formatter fails after it.
    let since_epoch = since_epoch.filter(|since| since.as_secs() < 253_402_300_800);
    match since_epoch.and_then(|since| UNIX_EPOCH.checked_add(since)) {
        Some(time) => humantime::format_rfc3339_seconds(time).to_string(),
        None => unix_seconds.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_are_for_people() {
        assert_eq!(time_text(&Number::from(1_700_000_000)), "2023-11-14T22:13:20Z");
        assert_eq!(time_text(&Number::from(253_402_300_800_u64)), "253402300800");
        assert_eq!(retention_text(0), "forever");
        assert_eq!(retention_text(604_800_000), "7d");
        assert_eq!(retention("forever"), Ok(Retention::Age(0)));
        assert_eq!(retention("1h"), Ok(Retention::Age(3_600_000)));
        assert_eq!(retention("size"), Ok(Retention::Policy("size".into())));
        let object = json!({ "name": "size", "max_bytes": 5 });
        assert_eq!(retention(&object.to_string()), Ok(Retention::Policy(object)));
        assert!(retention("{\"max_bytes\":5}").is_err_and(|why| why.contains("name")));
        assert!(retention("0s").is_err_and(|why| why.contains("forever")) && visibility("1us").is_err());
    }
}
