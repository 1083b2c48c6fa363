//! What applying a file has changed, or would change.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;

use crate::hooks::queue_rules::ChangedSetting;

/// The changes that a file has made, or would make.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Applied {
    /// True if nothing was changed.
    pub dry_run: bool,
    /// In the order in which they are made. Empty if there is nothing to change.
    pub changes: Vec<AppliedChange>,
    /// Where a topic stays different from the file, for example with more partitions. Each names its line.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<String>,
}

/// A topic, queue or group that is created or changed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AppliedChange {
    /// `create` or `change`.
    #[schemars(extend("enum" = ["create", "change"]))]
    pub action: &'static str,
    /// `topic`, `queue` or `group`.
    #[schemars(extend("enum" = ["topic", "queue", "group"]))]
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// The topic of a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The line of the file at which it is declared.
    pub line: usize,
    /// What a change sets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<ChangedSetting>,
}

impl fmt::Display for AppliedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.action, self.kind, self.name)?;
        self.topic.iter().try_for_each(|topic| write!(f, " of {topic}"))
    }
}
