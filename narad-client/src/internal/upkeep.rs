//! The requests that have a dry run: move a group, purge a topic, and apply a file.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Client, Result};

/// The broker answers when it has been through all partitions, or all topics of the file.
const TIMEOUT: Duration = Duration::from_secs(3600);

/// What a seek has done, or would do.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sought {
    pub skipped_messages: u64,
    pub repeated_messages: u64,
    /// False if these two are upper bounds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<bool>,
    pub ended_leases: u64,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// What a purge has deleted, or would delete.
#[derive(Debug, Deserialize)]
pub struct Purged {
    pub deleted_messages: u64,
    /// False if that is an upper bound.
    pub exact: Option<bool>,
}

/// What a file changes, and where topics stay different from it.
#[derive(Debug, Deserialize)]
pub struct Applied {
    pub changes: Vec<AppliedChange>,
    #[serde(default)]
    pub left: Vec<String>,
}

/// A topic, queue or group that a file creates or changes.
#[derive(Debug, Serialize, Deserialize)]
pub struct AppliedChange {
    pub action: String,
    pub kind: String,
    pub name: String,
    /// The topic of a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<ChangedSetting>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// A setting that a file changes.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChangedSetting {
    pub key: String,
    pub from: Value,
    pub to: Value,
}

impl Client {
    /// Moves the group that `body` names.
    pub async fn seek(&self, topic: &str, body: &Value) -> Result<Sought> {
        self.json(self.request(Method::POST, &["topics", topic, "seek"])?.timeout(TIMEOUT).json(body)).await
    }

    /// Deletes all messages of a topic, and returns their number.
    pub async fn purge(&self, topic: &str, is_dry_run: bool) -> Result<Purged> {
        let request = self.request(Method::POST, &["topics", topic, "purge"])?.timeout(TIMEOUT);
        self.json(request.json(&json!({ "dry_run": is_dry_run }))).await
    }

    /// Applies a TOML file of topics, and returns the changes.
    pub async fn apply(&self, file: Bytes, is_dry_run: bool) -> Result<Applied> {
        let request =
            self.request(Method::POST, &["apply"])?.timeout(TIMEOUT).query(&[("dry_run", is_dry_run)]);
        self.json(request.body(file)).await
    }
}
