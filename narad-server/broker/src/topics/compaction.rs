//! Checks the compaction policy that a topic is to get, also against its links and dead letters.

use narad_meta::{GivenSettings, Table, Topic, UpTo, has_default_retention, keeps_latest};
use narad_security::Caller;

use super::{Planned, Topics};
use crate::{BrokerError, routing::calls};

impl Topics {
    /// Checks the policy of `topic`, unless the topic had the same one `before`.
    ///
    /// # Errors
    /// `Invalid`; in a cluster also `ClusterRefuses` and `Away`, unless each node knows the policy.
    pub(super) async fn check_compaction(
        &self,
        caller: &Caller,
        topic: &Topic,
        before: Option<&Topic>,
    ) -> Result<(), BrokerError> {
        match topic.compaction().filter(|policy| before.and_then(Topic::compaction).as_ref() != Some(policy))
        {
            Some(policy) => {
                calls::compaction::check_compaction(&self.shards, policy, caller.is_admin()).await
            }
            None => Ok(()),
        }
    }

    /// Returns the settings that `topic` is given together with its new `table`. A topic that gets the policy `latest`
    /// loses a default retention, which would delete its latest values.
    pub(crate) fn settings_for(&self, topic: &Topic, table: &Table, given: GivenSettings) -> GivenSettings {
        let default_ms = self.configuration().topic.default_retention_age_ms;
        if keeps_latest(&topic.table) || !has_default_retention(topic, default_ms) {
            return given;
        }
        without_default_retention(given, table)
    }

    /// Checks that the policy of `topic`, or its lack of one, fits its parent, its children, and the topics that send
    /// their dead letters to it. The caller holds the lock for routes.
    ///
    /// # Errors
    /// `Invalid`.
    pub(super) async fn check_compaction_routes(
        &self,
        caller: &Caller,
        topic: &Topic,
        planned: &Planned,
    ) -> Result<(), BrokerError> {
        if let Some(link) = &topic.parent {
            check_parent_of(topic, &*self.after(planned, &link.name).await?)?;
        }
        for link in &topic.children {
            check_parent_of(&*self.after(planned, &link.name).await?, topic)?;
        }
        if keeps_latest(&topic.table)
            && let Some(sender) = self.a_sender_after(caller, planned, &topic.name).await?
        {
            let reason = format!(
                "topic {} gets the dead letters of {sender}, and with latest they would replace each other",
                topic.name
            );
            return Err(BrokerError::invalid("compaction", reason));
        }
        Ok(())
    }
}

/// Fails if only the child has a policy. A parent without one can put an old value behind a newer one.
pub(super) fn check_parent_of(child: &Topic, parent: &Topic) -> Result<(), BrokerError> {
    if parent.is_compacted() || !child.is_compacted() {
        return Ok(());
    }
    let reason = format!(
        "the parent {} of the compacted topic {} needs a policy too, or old values can come back; \
         the policy tombstones keeps every message until its key is deleted",
        parent.name, child.name
    );
    Err(BrokerError::invalid("compaction", reason))
}

/// Makes a topic with the policy `latest` keep its messages for ever, unless `settings` name a retention.
pub(super) fn without_default_retention(mut settings: GivenSettings, table: &Table) -> GivenSettings {
    if settings.retention.is_none() && keeps_latest(table) {
        settings.retention_ms = settings.retention_ms.or(Some(UpTo::ZERO));
    }
    settings
}
