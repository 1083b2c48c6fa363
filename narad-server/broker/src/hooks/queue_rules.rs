//! What the broker asks the front end for SQS about a declared queue. Only that front end knows the attributes.

use std::{collections::BTreeMap, sync::Arc};

use narad_meta::{GivenSettings, TableChange, Topic};
use narad_security::secrets;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// Turns a declared queue into the settings and the table of its topic. It does no I/O.
pub type QueueRules = fn(DeclaredQueue<'_>) -> Result<QueueChange, QueueMistake>;

/// A queue of the file.
#[derive(Debug)]
pub struct DeclaredQueue<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its attributes, as `CreateQueue` takes them.
    pub attributes: &'a BTreeMap<String, String>,
    /// Its tags.
    pub tags: &'a BTreeMap<String, String>,
    /// The topic that gets its dead letters, if the file names one.
    pub dead_letter: Option<Arc<Topic>>,
    /// The topic of this name, if there is one.
    pub existing: Option<Arc<Topic>>,
    /// The time, in Unix milliseconds.
    pub now_ms: i64,
    /// True if the codec of that topic encrypts, or for a new queue the default codec.
    pub is_encrypted: bool,
}

/// The new topic of a queue, or the change of its topic.
#[derive(Debug, Default)]
pub struct QueueChange {
    /// The settings to give.
    pub settings: GivenSettings,
    /// Empty if nothing differs.
    pub table: TableChange,
    /// What differs in an existing queue.
    pub changed: Vec<ChangedSetting>,
}

/// Why a queue cannot be as it is declared.
#[derive(Debug)]
pub struct QueueMistake {
    /// The attribute at fault, or `tags`. Empty if the entry is wrong as a whole.
    pub key: String,
    /// The reason.
    pub reason: String,
}

/// A setting of a topic, or an attribute or a tag of a queue.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ChangedSetting {
    /// Its name in a topic's description, or in SQS.
    pub key: String,
    /// Null if it was not set. For `schema`, this is the version.
    pub from: Value,
    /// Null if it is no longer set.
    pub to: Value,
}

impl ChangedSetting {
    /// Describes a change.
    pub fn new(key: impl Into<String>, from: impl Into<Value>, to: impl Into<Value>) -> Self {
        Self { key: key.into(), from: secrets::masked(from.into()), to: secrets::masked(to.into()) }
    }
}
