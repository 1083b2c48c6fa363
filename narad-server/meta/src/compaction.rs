//! The compaction policy of a topic.
//!
//! It is stored in the topic's table. Earlier releases left an empty value after a removal, which means no policy.

use serde_json::Value;

use crate::{Table, TableChange, Topic, plugin_name};

/// The key of the policy in a topic's table. Its value is JSON.
pub const COMPACTION: &str = "narad.compaction";

/// Returns the compaction policy in the table of a topic.
pub fn compaction_in(table: &Table) -> Option<Value> {
    let text = table.get(COMPACTION).filter(|text| !text.is_empty())?;
    // No registry knows such a name, so the topic is not served.
    Some(serde_json::from_str(text).unwrap_or_else(|_| Value::from(&**text)))
}

/// Returns true if the policy in `table` is `latest`. A message then needs a key, and stays until it is replaced.
pub fn keeps_latest(table: &Table) -> bool {
    compaction_in(table).as_ref().and_then(plugin_name) == Some("latest")
}

impl Topic {
    /// Returns its compaction policy: a name, or an object with `name` and the policy's own keys.
    pub fn compaction(&self) -> Option<Value> {
        compaction_in(&self.table)
    }

    /// Returns true if it has a compaction policy.
    pub fn is_compacted(&self) -> bool {
        self.table.get(COMPACTION).is_some_and(|text| !text.is_empty())
    }
}

impl TableChange {
    /// Gives the topic a compaction policy, such as `"latest"`. `None` removes it, and what was compacted stays so.
    pub fn set_compaction(&mut self, policy: Option<&Value>) -> &mut Self {
        self.set(COMPACTION, policy.map(Value::to_string))
    }
}
