//! Changes the table of a topic, and finds the topics that send their dead letters to one.

use std::sync::Arc;

use narad_meta::{COMPACTION, TableChange, Topic, TopicChange};
use narad_security::Caller;

use super::{TopicEdit, Topics};
use crate::BrokerError;

/// The keys of a table that belong to the broker begin with this.
const OWN: &str = "narad.";

/// Refuses a change of the broker's own keys, except for that of the compaction policy.
pub(super) fn check_keys(table: &TableChange) -> Result<(), BrokerError> {
    match table.keys().find(|key| key.starts_with(OWN) && *key != COMPACTION) {
        Some(key) => Err(BrokerError::invalid(
            "table",
            format!("{key}: keys that begin with {OWN} belong to the broker"),
        )),
        None => Ok(()),
    }
}

/// Returns true if `table` sets or removes the compaction policy.
pub(super) fn sets_policy(table: &TableChange) -> bool {
    table.keys().any(|key| key == COMPACTION)
}

/// Returns true if `table` changes the keys of a front end.
pub(super) fn is_of_front_end(table: &TableChange) -> bool {
    table.keys().any(|key| !key.starts_with(OWN))
}

impl Topics {
    /// Changes the table of `topic`, and in the same step its settings.
    pub(crate) async fn update_table(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &Topic,
        table: TableChange,
        edit: TopicEdit,
    ) -> Result<Topic, BrokerError> {
        self.check_table_change(caller, topic, &table, &edit).await?;
        if !sets_policy(&table) && edit == TopicEdit::default() {
            return self.apply(self.same(topic).await?, table, TopicChange::default()).await;
        }
        self.update(caller, topic, &table, edit).await
    }

    /// Checks a change of the table, and that `edit` can be made in the same step.
    pub(super) async fn check_table_change(
        &self,
        caller: &Caller,
        topic: &Topic,
        table: &TableChange,
        edit: &TopicEdit,
    ) -> Result<(), BrokerError> {
        check_keys(table)?;
        let has_policy = sets_policy(table);
        if edit.settings.durability.is_some() {
            let other = if has_policy { "compaction" } else { "the table" };
            return Err(BrokerError::invalid("durability", format!("change it apart from {other}")));
        }
        if has_policy {
            let mut changed = topic.clone();
            changed.table = table.applied_to(&topic.table)?;
            if changed.is_compacted() && edit.settings.partitions.is_some() {
                let reason =
                    "a key in another partition would not replace its old value in a compacted topic";
                return Err(BrokerError::invalid("partitions", reason));
            }
            self.check_compaction(caller, &changed, Some(topic)).await?;
        }
        Ok(())
    }

    /// Returns the names of the topics whose dead-letter topic is `target`, in order.
    pub(crate) async fn dead_letter_senders(&self, target: &str) -> Result<Arc<[Arc<str>]>, BrokerError> {
        Ok(self.shards.summary(|all| all.dead_letter_senders(target).collect()).await?)
    }
}
