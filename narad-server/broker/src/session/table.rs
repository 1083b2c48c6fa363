//! The session's calls for [`Topic::table`], where a front end keeps its own data of a topic.
//!
//! The table is part of the topic's record. So it is in the bucket, in backups and at every node, each caller that sees
//! the topic can read it, and it ends with the topic. Each change is a change of the metadata: make few.

use narad_meta::{TableChange, Topic};
use narad_security::audit::Change;

use super::{Session, compaction::policy_name, requests::Request};
use crate::{BrokerError, routing::TopicRef, topics::TopicEdit};

impl Session {
    /// Changes the table of `topic`, and makes `edit` in the same step. The change survives a power loss.
    ///
    /// # Errors
    /// As [`update_topic`](Self::update_topic), but `edit` may be empty. `Table` if a condition does not hold or the table
    /// would have more than 64 KiB. `Invalid` for a key that begins with `narad.`, and for a
    /// [compaction policy](TableChange::set_compaction) that a node cannot build.
    pub async fn update_table(
        &self,
        topic: &Topic,
        table: TableChange,
        edit: TopicEdit,
    ) -> Result<Topic, BrokerError> {
        let change = Change::new("topic.update", &topic.name)
            .with_settings(&edit.settings)
            .with("compaction", policy_name(&table))
            .with("table", table.keys().collect::<Vec<_>>());
        self.change(change, Request::UpdateTable(TopicRef::of(topic), table, edit)).await
    }
}
