//! What this process answers without a call, from its home shard.

use std::{sync::Arc, time::Duration};

use narad_backup::TopicRecord;
use narad_core::store::TopicDirectory;
use narad_meta::{Group, Topic};
use narad_produce_log::Staged;
use narad_queue::fanout::Linking;
use narad_security::quotas::Exceeded;
use serde_json::Value;
use tokio::sync::OwnedRwLockWriteGuard;

use super::Shards;
use crate::{BrokerError, shard::Hosted};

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

/// Only a single broker has these directories, in its shard 0.
impl Shards {
    pub(crate) async fn directories(&self) -> Result<Vec<TopicDirectory>, BrokerError> {
        self.home.directories().await
    }

    pub(crate) async fn restored_record(
        &self,
        directory: &TopicDirectory,
    ) -> Result<Option<TopicRecord>, BrokerError> {
        self.home.restored_record(directory).await
    }

    /// See [`crate::shard::Shard::adopt`]. Retention counts no message as settled until the guard is dropped.
    pub(crate) async fn adopt(
        &self,
        directory: &TopicDirectory,
        topic: &Topic,
    ) -> Result<Linking, BrokerError> {
        let held = self.home.hold_retention(topic.id);
        self.home.adopt(directory, topic).await?;
        Ok(held)
    }

    pub(crate) async fn finish_adoption(
        &self,
        hosted: &Arc<Hosted>,
        is_restored: bool,
    ) -> Result<(), BrokerError> {
        self.home.finish_adoption(hosted, is_restored).await
    }

    pub(crate) async fn move_to_bucket(
        &self,
        topic: &Topic,
    ) -> Result<OwnedRwLockWriteGuard<()>, BrokerError> {
        self.home.move_to_bucket(topic).await
    }
}
