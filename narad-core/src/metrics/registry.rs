//! `Metrics`: holds the counters of all errors, logs and plugin calls.

use std::{collections::BTreeMap, sync::Arc};

use super::{LogMetrics, PluginCalls};
use crate::{
    clock::Clock,
    identity::{Incarnation, LogIdentity},
    sync::Mutex,
};

/// The number of plugin operations that are counted separately. Further ones are counted under the name `other`.
const MAX_CALLS: usize = 1024;

/// The engine's counters for the whole process.
#[derive(Debug)]
pub struct Metrics {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) errors: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    pub(super) deleted: Mutex<BTreeMap<&'static str, Deleted>>,
    /// The logs of each topic incarnation, in the order in which they were first opened.
    logs: Mutex<BTreeMap<Life, Vec<Arc<LogMetrics>>>>,
    pub(super) calls: Mutex<BTreeMap<Operation, Arc<PluginCalls>>>,
}

/// A topic incarnation, or a log without a topic.
type Life = (Arc<str>, Option<Incarnation>);
/// A plugin's kind and name, and the called method.
pub(super) type Operation = (&'static str, Arc<str>, &'static str);

/// What retention deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The number of bytes.
    pub bytes: u64,
    /// The number of offsets.
    pub messages: u64,
}

impl Deleted {
    pub(super) fn add(&mut self, bytes: u64, messages: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.messages = self.messages.saturating_add(messages);
    }
}

impl Metrics {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            errors: Mutex::default(),
            deleted: Mutex::default(),
            logs: Mutex::default(),
            calls: Mutex::default(),
        }
    }

    /// Counts an error: `narad_errors_total{component, kind}`.
    pub fn error(&self, component: &'static str, kind: &'static str) {
        *self.errors.lock().entry((component, kind)).or_default() += 1;
    }

    /// Returns the errors counted so far, by component and kind.
    pub fn errors(&self) -> Vec<((&'static str, &'static str), u64)> {
        self.errors.lock().iter().map(|(key, count)| (*key, *count)).collect()
    }

    /// Returns how often an error was counted.
    pub fn error_count(&self, component: &str, kind: &str) -> u64 {
        let errors: &BTreeMap<(&str, &str), u64> = &self.errors.lock();
        errors.get(&(component, kind)).copied().unwrap_or_default()
    }

    /// Returns what retention deleted so far in all logs, by reason. Includes deleted topics.
    pub fn deletions(&self) -> Vec<(&'static str, Deleted)> {
        self.deleted.lock().iter().map(|(reason, sum)| (*reason, *sum)).collect()
    }

    /// Returns the counters of every log that was opened, except those of deleted topics.
    pub fn logs(&self) -> Vec<Arc<LogMetrics>> {
        self.logs.lock().values().flatten().cloned().collect()
    }

    /// Returns the counters of every plugin operation that a log uses or has used.
    pub fn plugin_calls(&self) -> Vec<Arc<PluginCalls>> {
        self.calls.lock().values().cloned().collect()
    }

    /// Returns the counters of a log, created on first use.
    pub(crate) fn log(&self, identity: &LogIdentity) -> Arc<LogMetrics> {
        let mut logs = self.logs.lock();
        let of_life = logs.entry((Arc::clone(&identity.name), identity.incarnation)).or_default();
        if let Some(known) = of_life.iter().find(|log| log.identity().partition == identity.partition) {
            return Arc::clone(known);
        }
        let log = Arc::new(LogMetrics::new(identity.clone()));
        of_life.push(Arc::clone(&log));
        log
    }

    /// Removes the counters of a deleted topic's logs.
    pub(crate) fn forget(&self, topic: &str, incarnation: Incarnation) {
        self.logs.lock().remove(&(Arc::from(topic), Some(incarnation)));
    }

    /// Counts what retention deleted from a log, by reason.
    pub(crate) fn deleted(&self, log: &LogMetrics, reason: &'static str, bytes: u64, messages: u64) {
        self.deleted.lock().entry(reason).or_default().add(bytes, messages);
        log.deleted(reason, bytes, messages);
    }

    /// Returns the counters of a plugin's operation, created on first use.
    pub fn calls(&self, kind: &'static str, plugin: &str, operation: &'static str) -> Arc<PluginCalls> {
        let mut calls = self.calls.lock();
        let mut key = (kind, Arc::from(plugin), operation);
        if let Some(known) = calls.get(&key) {
            return Arc::clone(known);
        }
        if calls.len() >= MAX_CALLS {
            key.1 = Arc::from("other");
        }
        let made = || Arc::new(PluginCalls::new(key.0, Arc::clone(&key.1), key.2, Arc::clone(&self.clock)));
        Arc::clone(calls.entry(key.clone()).or_insert_with(made))
    }
}
