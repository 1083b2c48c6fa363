//! What this process answers without a call, from its home shard.

use std::{sync::Arc, time::Duration};

use crate::shard::Staged;
use narad_meta::{Group, Topic};
use narad_security::quotas::Exceeded;
use serde_json::Value;

use super::{Served, Shards};
use crate::{
    BrokerError,
    shard::{Hosted, Shard},
};

/// Lookups. The home shard knows all topics.
impl Shards {
    /// Returns the topic called `name` as the metadata have it now.
    pub(crate) async fn topic(&self, name: &str) -> Result<Option<Arc<Hosted>>, BrokerError> {
        let Some(hosted) = self.home.topic(name).await? else { return Ok(None) };
        if self.is_node() {
            // Another node may have changed its groups.
            self.home.keep_up(&hosted).await?;
        }
        Ok(Some(hosted))
    }

    /// Returns true if [`topic`](Self::topic) would find `hosted` again.
    pub(crate) fn is_current(&self, hosted: &Hosted) -> bool {
        self.home.is_current(hosted)
    }

    pub(crate) fn is_home(&self, shard: &Arc<Shard>) -> bool {
        Arc::ptr_eq(shard, &self.home)
    }

    /// Waits until this process serves no more consumes.
    pub(crate) async fn consumes_stopped(&self) {
        self.home.consumes_stopped().await;
    }

    pub(crate) fn topics(&self) -> Vec<Arc<Hosted>> {
        self.home.topics()
    }

    pub(crate) fn group(&self, hosted: &Hosted, name: &str) -> Option<Group> {
        self.home.group(hosted, name)
    }

    pub(crate) fn groups(&self, hosted: &Hosted) -> Vec<Group> {
        self.home.groups(hosted)
    }

    /// Returns true if `codec`, or the default codec, encrypts.
    pub(crate) async fn encrypts(&self, codec: Option<&Value>) -> Result<bool, BrokerError> {
        Ok(self.home.encode_probe(codec.cloned()).await?.is_some())
    }
}

/// Steps of a produce. Other shards make the two checks when the messages arrive, and count a delay on their own clock.
impl Shards {
    pub(crate) fn check_present(
        &self,
        hosted: &Hosted,
        staged: &[Staged],
    ) -> impl Future<Output = Result<(), BrokerError>> {
        self.home.check_present(hosted, staged)
    }

    pub(crate) fn check_room_to_wait(&self, hosted: &Hosted, staged: &[Staged]) -> Result<(), Exceeded> {
        self.home.check_room_to_wait(hosted, staged)
    }

    pub(crate) fn due_after(&self, pause: Duration) -> String {
        self.home.due_after(pause)
    }

    /// Returns how long a direct produce waits for the bucket; `None` if there is no limit.
    pub(crate) fn patience(&self) -> Option<Duration> {
        self.home.patience()
    }
}

/// Directories are adopted in shard 0, and only a single broker has local topics there.
impl Shards {
    /// Returns shard 0.
    ///
    /// # Errors
    /// `Away` unless this process has it.
    pub(crate) fn first(&self) -> Result<Arc<Served>, BrokerError> {
        let first = self.served.borrow().get(&0).cloned();
        first.ok_or_else(|| BrokerError::Away(format!("node {} is not the leader", self.node_id())))
    }

    pub(crate) async fn move_to_bucket(&self, topic: &Topic) -> Result<(), BrokerError> {
        self.home.move_to_bucket(topic).await
    }
}
