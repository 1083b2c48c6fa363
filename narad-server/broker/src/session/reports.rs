//! The session's calls that report on topics, without the names that the caller has no grant for.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use narad_core::internal::metrics::series::Families;
use narad_meta::Topic;
use narad_security::secrets::MASK;
use tokio::time::timeout;

use super::Session;
use crate::shard::Readiness;

impl Session {
    /// Returns whether the broker should get clients, and the problems that the caller may see.
    pub fn readiness(&self) -> BoxFuture<'_, Readiness> {
        Box::pin(self.parts.observer.readiness_for(Some(&self.caller)))
    }

    /// Returns the metrics of the broker as a whole, and of the topics and groups that the caller may see.
    pub fn metrics(&self) -> BoxFuture<'_, Families> {
        Box::pin(self.parts.observer.series_for(&self.caller))
    }

    /// Returns the size of the disk that has this process's data directory, and how much of it is free, in bytes. Each is
    /// `None` if the disk does not tell it within a second.
    pub async fn disk_bytes(&self) -> (Option<u64>, Option<u64>) {
        let runtime = &self.parts.runtime;
        let disk = Arc::clone(runtime.disk());
        let dir = self.parts.shards.common.settings.storage.data_dir.clone();
        let look = move || (disk.total_bytes(&dir).ok(), disk.available_bytes(&dir).ok());
        timeout(Duration::from_secs(1), runtime.run_blocking("broker/metrics", look))
            .await
            .unwrap_or_default()
    }

    /// Returns true if the codec of `topic` is known to encrypt new messages. `None` stands for a new topic with the
    /// default codec.
    pub fn is_encrypted<'a>(&'a self, topic: Option<&'a Topic>) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let known = match topic {
                Some(topic) => self.parts.topics.encrypts(topic).await,
                None => self.parts.shards.encrypts(None).await.ok(),
            };
            known.unwrap_or(false)
        })
    }

    /// Returns the sorted names of the topics that send their dead letters to `topic`, as far as the caller may see them. The
    /// owner of `topic` gets one masked name for all others, because its delete affects them.
    pub fn dead_letter_sender_names<'a>(&'a self, topic: &'a Topic) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let all = self.parts.topics.dead_letter_senders(&topic.name).await.unwrap_or_default();
            let mut names = Vec::new();
            for name in &*all {
                if self.quiet().visible(name).await.is_ok() {
                    names.push(name.to_string());
                }
            }
            if names.len() < all.len() && self.caller.owns(topic) {
                names.push(MASK.to_owned());
            }
            names
        })
    }

    /// Removes the parent and the children that the caller may not see, and masks the name of such a dead-letter topic. An
    /// owner keeps them, since it can end the links. Call it before you show a record of [`topic`](Self::topic) to a client.
    pub async fn hide_links(&self, topic: &mut Topic) {
        if self.caller.owns(topic) {
            return;
        }
        if let Some(name) = &topic.settings.dead_letter
            && !self.caller.has_grant_for(name)
            && self.quiet().visible(name).await.is_err()
        {
            topic.settings.dead_letter = Some(MASK.into());
        }
        if let Some(link) = &topic.parent
            && self.quiet().visible(&link.name).await.is_err()
        {
            topic.parent = None;
        }
        for link in std::mem::take(&mut topic.children) {
            if self.quiet().visible(&link.name).await.is_ok() {
                topic.children.push(link);
            }
        }
    }
}
