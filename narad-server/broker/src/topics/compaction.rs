//! Checks the compaction policy that a topic is to get.

use narad_meta::{GivenSettings, Table, Topic, UpTo, internal::keeps_latest};
use narad_security::Caller;

use super::Topics;
use crate::BrokerError;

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
            Some(policy) => self.shards.check_compaction(policy, caller.is_admin()).await,
            None => Ok(()),
        }
    }
}

/// Makes a new topic with the policy `latest` keep its messages for ever, unless `settings` name a retention.
pub(super) fn without_default_retention(mut settings: GivenSettings, table: &Table) -> GivenSettings {
    if settings.retention.is_none() && keeps_latest(table) {
        settings.retention_ms = settings.retention_ms.or(Some(UpTo::ZERO));
    }
    settings
}
