//! Reads a file of topics. It finds each mistake that can be found without a broker.

use std::{collections::BTreeMap, ops::Range};

use narad_core::internal::{text, text::escaped};
use narad_meta::{Action, GivenSettings, GroupStart, TableChange, TopicName};
use serde_json::{Map, Value, json};
use toml::de::DeTable;

use super::{
    ApplyError,
    values::{Field, Lines},
};
use crate::{BrokerError, nesting::check_toml, session::Session, topics::check_group_name};

const TOPIC_KEYS: &str = "partitions, retention, codec, compaction, schema, visibility_timeout, ordered, dead_letter, \
    max_deliveries, parent, fanout_delay, durability, spread, max_in_flight_per_partition, max_acked_ahead_per_partition, \
    max_bytes, max_bytes_per_second, max_messages_per_second or groups";
const QUEUE_KEYS: &str =
    "an attribute of SQS such as VisibilityTimeout, dead_letter, max_deliveries, tags or groups";
/// How often a string of the file is in memory at most, also with escapes in JSON or in an error.
const TEXT_COPIES: usize = 16;

/// The text of a file that keeps the limits of nesting.
#[derive(Debug)]
pub struct CheckedFile {
    text: String,
    bytes: usize,
}

/// The topics and queues of a file, in its order.
#[derive(Debug)]
pub struct Declarations(pub(super) Vec<Entry>);

/// A topic or a queue.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) line: usize,
    /// The line of each key.
    pub(super) lines: BTreeMap<String, usize>,
    pub(super) dead_letter: Option<String>,
    pub(super) groups: Vec<DeclaredGroup>,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Topic(Box<DeclaredTopic>),
    Queue { attributes: BTreeMap<String, String>, tags: BTreeMap<String, String> },
}

#[derive(Debug, Default)]
pub(super) struct DeclaredTopic {
    /// The fields of a [`GivenSettings`].
    pub(super) settings: Map<String, Value>,
    pub(super) table: TableChange,
    pub(super) schema: Option<String>,
    pub(super) parent: Option<String>,
    pub(super) delay_ms: Option<u64>,
    pub(super) spread: Option<bool>,
}

#[derive(Debug)]
pub(super) struct DeclaredGroup {
    pub(super) name: String,
    pub(super) start: GroupStart,
    pub(super) line: usize,
}

impl Declarations {
    /// Reads TOML in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// The first mistake, with its line.
    pub fn parse(file: &[u8]) -> Result<Self, ApplyError> {
        CheckedFile::new(file)?.parse()
    }
}

/// Refuses a caller without any grant. Call it before the caller's file is read.
///
/// # Errors
/// `Forbidden`.
pub fn check_may_apply(session: &Session) -> Result<(), BrokerError> {
    let actions = [Action::Create, Action::Consume, Action::Produce];
    if actions.into_iter().any(|action| session.caller().may_some(action)) {
        return Ok(());
    }
    Err(session.forbid("grant", "a user without any grant cannot apply a file"))
}

fn malformed(text: &str, span: Range<usize>, reason: &str) -> ApplyError {
    let line = Lines::of(text).line(&span);
    let place = text.get(span).filter(|place| (1..=200).contains(&place.trim().len()));
    let place = place.map(|place| format!("{}: ", escaped(place))).unwrap_or_default();
    ApplyError::at(line, format_args!("{place}{reason}"))
}

impl CheckedFile {
    /// The first step of [`Declarations::parse`]. It builds no tree.
    ///
    /// # Errors
    /// The file is malformed, nests too deep, or has too many tables and values.
    pub fn new(file: &[u8]) -> Result<Self, ApplyError> {
        let unreadable = |error: std::io::Error| ApplyError { message: error.to_string(), cause: None };
        let text = &*text::decode(file).map_err(unreadable)?;
        let tree = check_toml(text).map_err(|refusal| malformed(text, refusal.span, &refusal.reason))?;
        Ok(Self { text: text.to_owned(), bytes: tree + TEXT_COPIES * text.len() })
    }

    /// Returns how many bytes of memory [`parse`](Self::parse) takes at most.
    pub fn memory(&self) -> usize {
        self.bytes
    }

    /// The second step of [`Declarations::parse`].
    ///
    /// # Errors
    /// The first mistake, with its line.
    pub fn parse(&self) -> Result<Declarations, ApplyError> {
        let text = &*self.text;
        let lines = Lines::of(text);
        let table = DeTable::parse(text)
            .map_err(|error| malformed(text, error.span().unwrap_or_default(), error.message()))?;
        let mut entries = Vec::new();
        for section in lines.fields(table.get_ref()) {
            let read = match section.key {
                "topics" => topic_of,
                "queues" => queue_of,
                _ => return Err(section.mistake("unknown key; expected [topics.NAME] or [queues.NAME]")),
            };
            if !section.value.is_table() {
                return Err(section.mistake(format_args!("write each as [{}.NAME]", section.key)));
            }
            for field in section.fields()? {
                entries.push(entry_of(field, read)?);
            }
        }
        entries.sort_by_key(|entry| entry.line);
        let mut seen = BTreeMap::new();
        for entry in &entries {
            if let Some(first) = seen.insert(entry.name.to_ascii_lowercase(), entry) {
                let reason =
                    format!("{}: line {} has declared {} already", entry.name, first.line, first.name);
                return Err(ApplyError::at(entry.line, reason));
            }
        }
        Ok(Declarations(entries))
    }
}

impl Entry {
    /// Returns `topic` or `queue`.
    pub(super) fn word(&self) -> &'static str {
        match self.kind {
            Kind::Topic(_) => "topic",
            Kind::Queue { .. } => "queue",
        }
    }

    pub(super) fn parent(&self) -> Option<&str> {
        match &self.kind {
            Kind::Topic(topic) => topic.parent.as_deref(),
            Kind::Queue { .. } => None,
        }
    }

    /// Returns the line of a key, or that of the entry if it has no such key.
    pub(super) fn line_of(&self, key: &str) -> usize {
        let key = if key == "RedrivePolicy" { "dead_letter" } else { key.trim_end_matches("_ms") };
        self.lines.get(key).copied().unwrap_or(self.line)
    }
}

fn entry_of(
    entry: Field<'_>,
    read: fn(&[Field<'_>]) -> Result<Kind, ApplyError>,
) -> Result<Entry, ApplyError> {
    if TopicName::new(entry.key).is_err() {
        return Err(ApplyError::at(entry.line, BrokerError::TopicName(escaped(entry.key).into_owned())));
    }
    let (groups, fields): (Vec<_>, Vec<_>) =
        entry.fields()?.into_iter().partition(|field| field.key == "groups");
    let groups = groups.first().map(Field::fields).transpose()?.unwrap_or_default();
    let dead_letter = find(&fields, "dead_letter").map(Field::text).transpose()?;
    Ok(Entry {
        name: entry.key.to_owned(),
        line: entry.line,
        lines: fields.iter().map(|field| (field.key.to_owned(), field.line)).collect(),
        dead_letter: dead_letter.filter(|name| !name.is_empty()).map(str::to_owned),
        kind: read(&fields)?,
        groups: groups.into_iter().map(group_of).collect::<Result<_, _>>()?,
    })
}

fn find<'a, 'b>(fields: &'a [Field<'b>], key: &str) -> Option<&'a Field<'b>> {
    fields.iter().find(|field| field.key == key)
}

fn group_of(group: Field<'_>) -> Result<DeclaredGroup, ApplyError> {
    check_group_name(&escaped(group.key)).map_err(|error| ApplyError::at(group.line, error))?;
    // The group is created after its topic, perhaps by another node or a later run. It must not miss what came in between.
    let mut start = GroupStart::Earliest;
    for field in group.fields()? {
        start = if field.key == "start" { field.start()? } else { return Err(field.unknown("start")) };
    }
    Ok(DeclaredGroup { name: group.key.to_owned(), start, line: group.line })
}

fn topic_of(fields: &[Field<'_>]) -> Result<Kind, ApplyError> {
    let mut topic = DeclaredTopic::default();
    for field in fields {
        match field.key {
            "compaction" => {
                _ = topic.table.set_compaction(Some(&field.json()?).filter(|policy| **policy != "none"))
            }
            "schema" => topic.schema = Some(schema_of(field)?),
            "parent" => topic.parent = Some(field.text()?.to_owned()),
            "fanout_delay" if find(fields, "parent").is_none() => {
                return Err(field.mistake("only a topic with a parent has a delay"));
            }
            "fanout_delay" => topic.delay_ms = Some(field.millis()?),
            "spread" => topic.spread = Some(field.flag()?),
            _ => {
                let (key, value) = setting_of(field)?;
                serde_json::from_value::<GivenSettings>(json!({ key: value }))
                    .map_err(|error| field.mistake(error))?;
                topic.settings.insert(key.to_owned(), value);
            }
        }
    }
    Ok(Kind::Topic(Box::new(topic)))
}

fn schema_of(field: &Field<'_>) -> Result<String, ApplyError> {
    let schema = field.any_text()?;
    if !schema.contains('{') && schema.contains(['.', '/']) {
        return Err(field.mistake("a path is not accepted; write the schema itself, as JSON in a string"));
    }
    Ok(schema)
}

/// Returns a setting as a field of [`GivenSettings`].
fn setting_of<'a>(field: &Field<'a>) -> Result<(&'a str, Value), ApplyError> {
    // For the broker, 0 would mean for ever, or the default.
    let positive_millis = |hint| match field.millis()? {
        0 => Err(field.mistake(hint)),
        ms => Ok(Value::from(ms)),
    };
    let is_policy = field.value.is_table()
        || field.value.as_str().is_some_and(|text| text.starts_with(char::is_alphabetic));
    Ok(match field.key {
        "retention" if field.value.as_str() == Some("forever") => ("retention_ms", 0.into()),
        "retention" if !is_policy => {
            ("retention_ms", positive_millis("write \"forever\" to keep all messages")?)
        }
        "visibility_timeout" => ("visibility_timeout_ms", positive_millis("the shortest is 1ms")?),
        "max_bytes" | "max_bytes_per_second" => (field.key, field.bytes()?),
        "partitions"
        | "retention"
        | "codec"
        | "ordered"
        | "dead_letter"
        | "max_deliveries"
        | "durability"
        | "max_in_flight_per_partition"
        | "max_acked_ahead_per_partition"
        | "max_messages_per_second" => (field.key, field.json()?),
        _ => return Err(field.unknown(TOPIC_KEYS)),
    })
}

fn queue_of(fields: &[Field<'_>]) -> Result<Kind, ApplyError> {
    let mut attributes = BTreeMap::new();
    let mut tags = BTreeMap::new();
    for field in fields {
        match field.key {
            "tags" => {
                for tag in field.fields()? {
                    tags.insert(tag.key.to_owned(), tag.text()?.to_owned());
                }
            }
            "dead_letter" => {
                _ = attributes.insert("RedrivePolicy".to_owned(), redrive_policy(field, fields)?)
            }
            "max_deliveries" if find(fields, "dead_letter").is_some() => {}
            "max_deliveries" => return Err(field.mistake("there is no dead_letter to go with it")),
            "RedrivePolicy" => {
                return Err(field.mistake("write dead_letter = \"NAME\" and max_deliveries = COUNT instead"));
            }
            key if key.starts_with(char::is_uppercase) => {
                _ = attributes.insert(key.to_owned(), field.any_text()?)
            }
            _ => return Err(field.unknown(QUEUE_KEYS)),
        }
    }
    Ok(Kind::Queue { attributes, tags })
}

/// Returns the attribute that stands for `dead_letter` and `max_deliveries`. Only the name in an ARN counts.
fn redrive_policy(dead_letter: &Field<'_>, fields: &[Field<'_>]) -> Result<String, ApplyError> {
    match (dead_letter.text()?, find(fields, "max_deliveries")) {
        ("", None) => Ok(String::new()),
        ("", Some(count)) => Err(count.mistake("there is no dead_letter to go with it")),
        (_, None) => Err(dead_letter.mistake("a queue needs max_deliveries with it")),
        (name, Some(count)) => {
            let most = count.json()?.as_u64().filter(|most| (1..=1000).contains(most));
            let most = most.ok_or_else(|| count.mistake("expected a number from 1 to 1000"))?;
            let arn = format!("arn:aws:sqs:us-east-1:000000000000:{name}");
            Ok(json!({ "deadLetterTargetArn": arn, "maxReceiveCount": most }).to_string())
        }
    }
}
