//! Translates between Kafka's settings of a topic and Narad's.
//!
//! The topic's table has each value as a client has set it. `/v1` can change the policies without the table, so a value
//! from the table is shown only while it agrees with them. A change touches only the policies whose settings it changes.
//! A client that replaces all settings may not know of `/v1`, so the values from there stay unless it names them.

use std::collections::{BTreeMap, BTreeSet};

use narad_broker::{GivenSettings, Session, Table, TableChange, Topic};
use serde_json::{Value, json};

use super::{
    entry::{Change, Changes, Entry, Kind, Operation, Source, invalid},
    keys::{
        self, CLEANUP_POLICY, KEYS, MAX_LAG, MIN_LAG, OF_KAFKA_3, RETENTION_BYTES, RETENTION_MS, elements,
    },
    policies::{self, DELAYS, LATEST, LONGEST_MS, Retention, TOMBSTONES},
};
use crate::fault::Result;

/// The key of a topic's table that lists the settings whose values came from `/v1`.
const FROM_V1: &str = "kafka.from_v1";

/// Kafka's settings of one topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopicConfigs {
    /// The values that are not defaults.
    set: BTreeMap<&'static str, String>,
    /// The settings whose values no client of Kafka has set.
    from_v1: BTreeSet<&'static str>,
    /// The topic's retention policies by size.
    sizes: Vec<Value>,
    /// The default of `retention.ms`.
    default_ms: Option<u64>,
    /// The name of the topic's compaction policy.
    compaction: Option<String>,
    /// How many messages of a key that policy keeps, if `/v1` has set it.
    versions: Option<Value>,
    /// True if Kafka's settings cannot express the topic's retention.
    has_foreign_retention: bool,
    /// `None` if the topic does not exist yet.
    table: Option<Table>,
}

/// What `cleanup.policy` has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cleanup {
    pub(crate) compacts: bool,
    pub(crate) deletes: bool,
}

impl TopicConfigs {
    /// Returns the defaults, for a topic that does not exist yet.
    pub(crate) fn of_new(session: &Session) -> Self {
        let default_ms = Retention::by_age(session.topic_defaults().retention_ms).ms;
        Self { default_ms, ..Self::default() }
    }

    pub(crate) fn of(topic: &Topic, session: &Session) -> Self {
        let mut configs = Self::of_new(session);
        for key in KEYS {
            if let Some(value) = topic.table.get(&key.in_table()).filter(|value| key.check(value).is_ok()) {
                configs.set.insert(key.name, value.clone());
            }
        }
        let from_v1 = topic.table.get(FROM_V1).into_iter().flat_map(|list| elements(list));
        configs.from_v1 = from_v1.filter_map(|name| Some(keys::find(name).ok()?.name)).collect();
        configs.sizes = topic.settings.retention.iter().flat_map(policies::sizes).collect();
        configs.table = Some(topic.table.clone());
        let retention = Retention::of(topic);
        if retention.is_none() {
            configs.has_foreign_retention = true;
            configs.default_ms = None;
        }
        let policy = topic.compaction();
        configs.compaction = policy.as_ref().and_then(policies::name).map(str::to_owned);
        configs.versions = policy.as_ref().and_then(|policy| policy.get("versions")).cloned();
        configs.follow_cleanup(retention != Some(Retention::default()));
        configs.follow_retention(retention.unwrap_or_else(|| Retention::limits(topic)));
        if let Some(policy) = policy.filter(|_| configs.has_delays()) {
            configs.follow_delays(&policy);
        }
        configs
    }

    fn follow_cleanup(&mut self, has_retention: bool) {
        let shown = self.cleanup();
        let (agrees, real) = match self.compaction.as_deref() {
            None | Some(TOMBSTONES) => (!shown.compacts && (shown.deletes || !has_retention), "delete"),
            Some(LATEST) if has_retention => (shown.compacts && shown.deletes, "compact,delete"),
            Some(LATEST) => {
                (shown.compacts && (!shown.deletes || self.retention() == Retention::default()), "compact")
            }
            Some(_) => (shown.compacts, "compact"),
        };
        if !agrees {
            self.show(CLEANUP_POLICY, real.to_owned());
        }
    }

    fn follow_retention(&mut self, real: Retention) {
        let shown = self.retention();
        let text = |limit: Option<u64>| limit.map_or_else(|| "-1".to_owned(), |limit| limit.to_string());
        if shown.ms != real.ms {
            self.show(RETENTION_MS, text(real.ms));
        }
        if shown.bytes != real.bytes {
            self.show(RETENTION_BYTES, text(real.bytes));
        }
    }

    fn follow_delays(&mut self, policy: &Value) {
        for (name, key) in DELAYS {
            match policies::delay_ms(policy, key) {
                Some(real) if real == self.delay_ms(name) => {}
                Some(real) => self.show(name, real.to_string()),
                None => _ = self.set.remove(name),
            }
        }
    }

    /// Replaces a value that does not agree with the topic.
    fn show(&mut self, name: &'static str, value: String) {
        self.set.remove(name);
        if self.value(name) != value {
            self.set.insert(name, value);
            self.from_v1.insert(name);
        }
    }

    /// Returns all settings.
    pub(crate) fn entries(self) -> impl Iterator<Item = Entry> {
        KEYS.iter().filter_map(move |key| {
            let source = if self.set.contains_key(key.name) { Source::Topic } else { Source::Default };
            let is_shown = self.set.contains_key(key.name) || !OF_KAFKA_3.contains(&key.name);
            is_shown.then(|| Entry { name: key.name, value: self.value(key.name), source, kind: key.kind })
        })
    }

    pub(crate) fn cleanup(&self) -> Cleanup {
        let list = self.value(CLEANUP_POLICY);
        let has = |word| elements(&list).any(|element| element == word);
        Cleanup { compacts: has("compact"), deletes: has("delete") }
    }

    /// Returns what the topic needs for `changes`. The change of the table fails if another one has come first.
    /// Retention is not in the table, so of two simultaneous changes from here and from `/v1`, the later one holds.
    pub(crate) fn change(&self, changes: &Changes<'_>) -> Result<(GivenSettings, TableChange)> {
        let new = self.changed(changes)?;
        let mut table = TableChange::default();
        let values = KEYS.iter().map(|key| (key.in_table(), new.set.get(key.name).cloned()));
        let from_v1 = Vec::from_iter(new.from_v1.iter().copied()).join(",");
        for (key, value) in values.chain([(FROM_V1.to_owned(), (!from_v1.is_empty()).then_some(from_v1))]) {
            let stored = self.table.as_ref().and_then(|table| table.get(&key));
            table.only_if(key.as_str(), stored.cloned());
            if stored != value.as_ref() {
                table.set(key, value);
            }
        }
        let policy = new.policy();
        if policy != self.policy() {
            table.set_compaction(policy.as_ref());
            // The new policy is made from the old one, which `/v1` may change meanwhile.
            for key in TableChange::default().set_compaction(None).keys() {
                table.only_if(key, self.table.as_ref().and_then(|table| table.get(key)).cloned());
            }
        }
        let retention = new.retention();
        if self.has_foreign_retention && (retention != self.retention() || new.ignores_retention()) {
            let reason = "the topic has a retention policy of Narad's own; change it with `narad topic edit`";
            return Err(invalid(if new.ignores_retention() { CLEANUP_POLICY } else { RETENTION_MS }, reason));
        }
        // A topic that gets `latest` has no default retention unless the request names it, as `compact,delete` must.
        let gets_latest = new.compaction != self.compaction && policy.is_some();
        if retention == self.retention() && (self.has_foreign_retention || !gets_latest) {
            return Ok((GivenSettings::default(), table));
        }
        let sizes = if retention.bytes == self.retention().bytes { self.sizes.as_slice() } else { &[] };
        Ok((retention.settings(sizes)?, table))
    }

    fn changed(&self, changes: &Changes<'_>) -> Result<Self> {
        let mut new = self.clone();
        if changes.replaces_all {
            new.set.retain(|name, _| self.from_v1.contains(name));
        }
        for &Change { name, operation } in &changes.list {
            let key = match keys::find(name) {
                // MirrorMaker deletes each setting that has its default at the source, whichever Kafka that is.
                Err(_) if operation == Operation::Delete => continue,
                found => found?,
            };
            let old = new.value(key.name);
            new.from_v1.remove(key.name);
            let value = match operation {
                Operation::Delete => {
                    new.set.remove(key.name);
                    continue;
                }
                Operation::Set(value) => value.to_owned(),
                _ if key.kind != Kind::List => return Err(invalid(name, "it is no list")),
                Operation::Append(more) => {
                    key.check(more)?;
                    let added = elements(more).filter(|word| !elements(&old).any(|old| old == *word));
                    elements(&old).chain(added).collect::<Vec<_>>().join(",")
                }
                Operation::Subtract(less) => {
                    let kept = elements(&old).filter(|word| !elements(less).any(|less| less == *word));
                    kept.collect::<Vec<_>>().join(",")
                }
            };
            key.check(&value)?;
            new.set.insert(key.name, value);
        }
        if new.cleanup().compacts != self.cleanup().compacts {
            new.compaction = new.cleanup().compacts.then(|| LATEST.to_owned());
        }
        if new.set.contains_key(MAX_LAG) && new.delay_ms(MIN_LAG) > new.delay_ms(MAX_LAG) {
            return Err(invalid(MIN_LAG, format!("it is longer than {MAX_LAG}")));
        }
        Ok(new)
    }

    fn value(&self, name: &str) -> String {
        match (self.set.get(name), self.default_ms) {
            (Some(value), _) => value.clone(),
            (None, Some(ms)) if name == RETENTION_MS => ms.to_string(),
            (None, _) => keys::find(name).map_or("", |key| key.default).to_owned(),
        }
    }

    /// Returns `None` for a negative one.
    fn number(&self, name: &str) -> Option<u64> {
        self.value(name).parse().ok()
    }

    /// Returns true if `cleanup.policy` is empty, or stands for the policy `latest` without retention.
    fn ignores_retention(&self) -> bool {
        let Cleanup { compacts, deletes } = self.cleanup();
        !deletes && (!compacts || self.compaction.as_deref() == Some(LATEST))
    }

    /// Returns the retention that the settings stand for.
    fn retention(&self) -> Retention {
        if self.ignores_retention() {
            return Retention::default();
        }
        // To Kafka, 0 is the least. To Narad, it is no limit.
        let limit = |name| self.number(name).map(|limit| limit.max(1));
        Retention { ms: limit(RETENTION_MS).filter(|ms| *ms <= LONGEST_MS), bytes: limit(RETENTION_BYTES) }
    }

    /// Returns the compaction policy that the settings stand for. Of a foreign one, that is only the name.
    fn policy(&self) -> Option<Value> {
        let mut policy = serde_json::Map::from_iter([("name".to_owned(), json!(self.compaction.as_ref()?))]);
        for (name, key) in DELAYS.into_iter().filter(|_| self.has_delays()) {
            let ms = self.delay_ms(name);
            if self.set.contains_key(name) || Some(ms) != self.number(name) {
                policy.insert(key.to_owned(), json!(format!("{ms}ms")));
            }
        }
        if let Some(versions) = self.versions.clone().filter(|_| self.compaction.as_deref() == Some(LATEST)) {
            policy.insert("versions".to_owned(), versions);
        }
        Some(policy.into())
    }

    fn has_delays(&self) -> bool {
        matches!(self.compaction.as_deref(), Some(LATEST | TOMBSTONES))
    }

    fn delay_ms(&self, name: &str) -> u64 {
        let ms = self.number(name).unwrap_or(0).min(LONGEST_MS);
        // Kafka's default is "never", so its clients may set any minimum without a maximum.
        if name == MAX_LAG && !self.set.contains_key(name) { ms.max(self.delay_ms(MIN_LAG)) } else { ms }
    }
}
