//! Checks the compaction policy that a topic is to get.

use narad_meta::{GivenSettings, Table, Topic, UpTo, internal::COMPACTION, plugin_name};
use narad_security::Caller;

use super::Topics;
use crate::BrokerError;

/// The policy that keeps the latest message of each key. Its topics are tables: a message needs a key, and stays until
/// it is replaced.
pub(crate) const LATEST: &str = "latest";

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

/// Makes a new topic with the policy [`LATEST`] keep its messages for ever, unless `settings` name a retention.
pub(super) fn keep_table(mut settings: GivenSettings, table: &Table) -> GivenSettings {
    let policy = table.get(COMPACTION).and_then(|text| serde_json::from_str(text).ok());
    if settings.retention.is_none() && policy.as_ref().and_then(plugin_name) == Some(LATEST) {
        settings.retention_ms = settings.retention_ms.or(Some(UpTo::ZERO));
    }
    settings
}
