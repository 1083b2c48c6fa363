//! Compares an entry of the file with the broker, and returns the steps that make them equal. It changes nothing.

mod at_start;
mod retention;

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc};

use narad_meta::{GivenSettings, TableChange, Topic, keeps_latest};
use serde_json::{Map, Value};

use super::{
    ApplyError,
    file::{DeclaredTopic, Entry, Kind},
};
use crate::{
    BrokerError,
    hooks::queue_rules::{ChangedSetting, DeclaredQueue},
    session::Session,
    topics::{ChildOf, NewTopic, Planned, TopicEdit},
};

/// One change of a topic.
#[allow(clippy::large_enum_variant, reason = "changes are rare")]
pub(super) enum Step {
    Create(NewTopic),
    Update { edit: TopicEdit, table: TableChange },
    Attach(ChildOf),
}

/// What an entry changes in its topic.
#[derive(Default)]
pub(super) struct Difference {
    pub(super) steps: Vec<Step>,
    /// Empty for a new topic.
    pub(super) changed: Vec<ChangedSetting>,
    /// The differences that stay, each as a sentence with its line.
    pub(super) left: Vec<String>,
}

/// One entry, and the broker as it will be when the entry's turn comes.
pub(super) struct Comparison<'a> {
    pub(super) session: &'a Session,
    pub(super) planned: &'a Planned,
    pub(super) entry: &'a Entry,
    /// True to change a topic that exists only where that protects its messages.
    pub(super) is_start: bool,
}

impl Comparison<'_> {
    pub(super) async fn difference(&self) -> Result<Difference, ApplyError> {
        let entry = self.entry;
        let existing = match self.topic(&entry.name).await {
            Err(BrokerError::NoTopic(_)) => None,
            found => Some(found.map_err(|error| entry.refused(error))?),
        };
        match existing {
            Some(topic) if self.is_start => Box::pin(self.at_start(topic)).await,
            existing => self.with(existing).await,
        }
    }

    async fn with(&self, existing: Option<Arc<Topic>>) -> Result<Difference, ApplyError> {
        let entry = self.entry;
        let difference = match (&entry.kind, existing) {
            (Kind::Queue { attributes, tags }, existing) => {
                return self.of_queue(attributes, tags, existing).await;
            }
            (Kind::Topic(declared), None) => self.of_new(declared).await,
            (Kind::Topic(declared), Some(topic)) => self.of_existing(declared, &topic).await,
        };
        difference.map_err(|error| entry.refused(error))
    }

    /// Returns a topic that the caller may see.
    async fn topic(&self, name: &str) -> Result<Arc<Topic>, BrokerError> {
        let topic = self.session.parts().topics.after(self.planned, name).await?;
        self.session.check_may_see(&topic).map(|()| topic)
    }

    async fn child_of(&self, parent: &str, declared: &DeclaredTopic) -> Result<ChildOf, BrokerError> {
        Ok(ChildOf {
            parent: Topic::clone(&*self.topic(parent).await?),
            delay_ms: declared.delay_ms.unwrap_or(0),
        })
    }

    async fn of_new(&self, declared: &DeclaredTopic) -> Result<Difference, BrokerError> {
        let parent = match &declared.parent {
            Some(parent) => Some(self.child_of(parent, declared).await?),
            None => None,
        };
        let settings = given(declared.settings.clone())?;
        let new = NewTopic {
            name: self.entry.name.clone(),
            settings,
            schema: declared.schema.clone(),
            parent,
            spread: declared.spread,
            table: declared.table.clone(),
        };
        Ok(Difference { steps: vec![Step::Create(new)], ..Difference::default() })
    }

    async fn of_existing(&self, declared: &DeclaredTopic, topic: &Topic) -> Result<Difference, BrokerError> {
        let topics = &self.session.parts().topics;
        let new_table = declared.table.applied_to(&topic.table)?;
        let asked = topics.settings_for(topic, &new_table, given(declared.settings.clone())?);
        let mut wanted = topics.settings_with(self.session.caller(), topic, asked).await?;
        if wanted.dead_letter.is_none()
            && declared.settings.get("max_deliveries").is_some_and(|most| *most != 0)
        {
            return Err(BrokerError::invalid("max_deliveries", "there is no dead_letter to go with it"));
        }
        let mut left = Vec::new();
        if wanted.partitions < topic.settings.partitions {
            left.push(self.entry.left(&ChangedSetting::new(
                "partitions",
                topic.settings.partitions,
                wanted.partitions,
            )));
            wanted.partitions = topic.settings.partitions;
        }
        let mut changed = changes(serde_json::to_value(&topic.settings), serde_json::to_value(&wanted));
        // `retention` and `retention_ms` replace each other.
        let differs = |key: &str| {
            changed.iter().any(|one| one.key.trim_end_matches("_ms") == key.trim_end_matches("_ms"))
        };
        let mut settings = declared.settings.clone();
        // The file's retention may equal the default, which the topic would lose unless the change names it.
        let gets_latest = keeps_latest(&new_table) && !keeps_latest(&topic.table);
        settings.retain(|key, _| differs(key) || gets_latest && key.starts_with("retention"));
        let mut edit = TopicEdit { settings: given(settings)?, ..TopicEdit::default() };
        let mut steps = Vec::new();
        // A topic moves to the bucket in a step of its own.
        if let Some(durability) = edit.settings.durability.take() {
            let settings = GivenSettings { durability: Some(durability), ..GivenSettings::default() };
            steps.push(Step::Update {
                edit: TopicEdit { settings, ..TopicEdit::default() },
                table: TableChange::default(),
            });
        }
        if let Some(schema) = &declared.schema {
            let version = topic.schema_version;
            match topics.compare_schema(topic, schema, self.planned).await? {
                Ordering::Less => {
                    left.push(self.entry.left(&ChangedSetting::new("schema", version, "an earlier version")))
                }
                Ordering::Equal => {}
                Ordering::Greater => {
                    edit.schema = Some(schema.clone());
                    changed.push(ChangedSetting::new("schema", version, version.saturating_add(1)));
                }
            }
        }
        let mut table = TableChange::default();
        let policy = narad_meta::compaction_in(&new_table);
        if policy != topic.compaction() {
            table = declared.table.clone();
            changed.push(ChangedSetting::new("compaction", topic.compaction(), policy));
        }
        if edit != TopicEdit::default() || !table.is_empty() {
            steps.insert(0, Step::Update { edit, table });
        }
        match (&declared.parent, &topic.parent) {
            (Some(parent), Some(link)) if **parent == *link.name => {
                if declared.delay_ms.is_some_and(|delay_ms| delay_ms != link.delay_ms) {
                    return Err(BrokerError::invalid(
                        "fanout_delay",
                        "fixed while the topic is attached to its parent",
                    ));
                }
            }
            (Some(parent), _) => {
                steps.push(Step::Attach(self.child_of(parent, declared).await?));
                changed.push(ChangedSetting::new("parent", Value::Null, &**parent));
            }
            (None, _) => {}
        }
        Ok(Difference { steps, changed, left })
    }

    async fn of_queue(
        &self,
        attributes: &BTreeMap<String, String>,
        tags: &BTreeMap<String, String>,
        existing: Option<Arc<Topic>>,
    ) -> Result<Difference, ApplyError> {
        let entry = self.entry;
        let name = &entry.name;
        let Some(rules) = self.session.parts().queue_rules.get() else {
            return Err(ApplyError::at(
                entry.line,
                format_args!("queue {name}: this broker is built without SQS"),
            ));
        };
        let dead_letter = match &entry.dead_letter {
            Some(target) => Some(self.topic(target).await.map_err(|error| entry.refused(error))?),
            None => None,
        };
        let is_new = existing.is_none();
        let now_ms = self.session.parts().runtime.clock().unix_ms();
        let is_encrypted = self.session.is_encrypted(existing.as_deref()).await;
        let change =
            rules(DeclaredQueue { name, attributes, tags, dead_letter, existing, now_ms, is_encrypted })
                .map_err(|wrong| {
                    ApplyError::at(entry.line_of(&wrong.key), format_args!("queue {name}: {}", wrong.reason))
                })?;
        let step = if is_new {
            Step::Create(NewTopic {
                name: name.clone(),
                settings: change.settings,
                table: change.table,
                ..NewTopic::default()
            })
        } else if change.table.is_empty() {
            return Ok(Difference::default());
        } else {
            Step::Update {
                edit: TopicEdit { settings: change.settings, ..TopicEdit::default() },
                table: change.table,
            }
        };
        Ok(Difference { steps: vec![step], changed: change.changed, left: Vec::new() })
    }
}

impl Entry {
    /// Says that a change is not made.
    fn left(&self, ChangedSetting { key, from, to }: &ChangedSetting) -> String {
        let line = self.line_of(key);
        format!("line {line}: {} {}: {key} stays {from}; the file has {to}", self.word(), self.name)
    }

    /// Gives an error of the broker the line of the key that has caused it.
    pub(super) fn refused(&self, error: BrokerError) -> ApplyError {
        let key = match &error {
            BrokerError::Invalid { name, .. } => name,
            BrokerError::NoTopic(name) | BrokerError::TopicName(name)
                if self.dead_letter.as_ref() == Some(name) =>
            {
                "dead_letter"
            }
            BrokerError::Link(_) if self.parent().is_none() => "retention",
            BrokerError::NoTopic(_)
            | BrokerError::TopicName(_)
            | BrokerError::Link(_)
            | BrokerError::DeadLetterRoute(_) => "parent",
            BrokerError::SchemaConflict(_) => "schema",
            BrokerError::InBucket(_) => "durability",
            _ => "",
        };
        self.refused_at(self.line_of(key), error)
    }

    pub(super) fn refused_at(&self, line: usize, error: BrokerError) -> ApplyError {
        let reason = match &error {
            // The file's keys for durations have no `_ms`.
            BrokerError::Invalid { name, reason } => format!("{}: {reason}", name.trim_end_matches("_ms")),
            other => other.to_string(),
        };
        let mistake = ApplyError::at(line, format_args!("{} {}: {reason}", self.word(), self.name));
        ApplyError { cause: Some(Box::new(error)), ..mistake }
    }
}

fn given(settings: Map<String, Value>) -> Result<GivenSettings, BrokerError> {
    serde_json::from_value(settings.into())
        .map_err(|error| BrokerError::invalid("settings", error.to_string()))
}

/// Returns the fields in which two objects differ.
fn changes(before: serde_json::Result<Value>, after: serde_json::Result<Value>) -> Vec<ChangedSetting> {
    let [before, after] = [before, after].map(Result::unwrap_or_default);
    let mut keys: Vec<&String> =
        [&before, &after].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    keys.sort_unstable();
    keys.dedup();
    keys.retain(|key| before.get(key) != after.get(key));
    keys.into_iter()
        .map(|key| ChangedSetting::new(key, before.get(key).cloned(), after.get(key).cloned()))
        .collect()
}
