//! Keeps the copies of encrypted messages encrypted: a topic whose codec encrypts has only such children and dead-letter topics.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::BoxFuture;
use narad_meta::{GivenSettings, Topic};
use narad_security::Caller;
use serde_json::Value;

use super::{Planned, Topics, copies::linked};
use crate::BrokerError;

impl Topics {
    /// Returns true if the codec of `topic` encrypts. `None` if this node cannot build the codec.
    pub(crate) async fn encrypts(&self, topic: &Topic) -> Option<bool> {
        if let Ok(entry) = self.get(&topic.name).await
            && entry.topic.settings.codec == topic.settings.codec
            && let Some(known) = entry.hosted.is_encrypted()
        {
            return Some(known);
        }
        self.shards.encrypts(topic.settings.codec.as_ref()).await.ok()
    }

    /// Returns true if `to` would store the encrypted messages of `from` in clear.
    async fn exposes(&self, from: &Topic, to: &Topic) -> bool {
        from.settings.codec != to.settings.codec
            && self.encrypts(from).await == Some(true)
            && self.encrypts(to).await == Some(false)
    }

    /// Gives a new child without a codec that of its parent, if only that one encrypts.
    pub(super) async fn inherit_encryption(&self, child: &mut Topic, parent: &Topic) {
        if child.settings.codec.is_none() && self.exposes(parent, child).await {
            child.settings.codec.clone_from(&parent.settings.codec);
        }
    }

    /// Fails if `to` would store the encrypted messages of `from` in clear. `setting` is the one that the caller changes.
    pub(super) async fn check_encrypted_copy(
        &self,
        caller: &Caller,
        setting: &'static str,
        from: &Topic,
        to: &Topic,
    ) -> Result<(), BrokerError> {
        if !self.exposes(from, to).await {
            return Ok(());
        }
        let from = name_for(caller, from);
        let to = name_for(caller, to);
        let reason = format!(
            "{to} would store the encrypted messages of {from} in clear. A child or a dead-letter topic gets a codec that \
             encrypts, such as aead, before its source does, and loses it after its source"
        );
        Err(BrokerError::invalid(setting, reason))
    }

    /// Checks the links of a new topic, or those that its change from `before` affects. The caller holds the lock for routes.
    pub(super) fn check_encrypted_links<'a>(
        &'a self,
        caller: &'a Caller,
        topic: &'a Topic,
        before: Option<&'a Topic>,
        planned: &'a Planned,
    ) -> BoxFuture<'a, Result<(), BrokerError>> {
        Box::pin(async move {
            let has_new_codec = before.is_none_or(|before| before.settings.codec != topic.settings.codec);
            let has_new_target =
                before.is_none_or(|before| before.settings.dead_letter != topic.settings.dead_letter);
            let mut targets = Vec::new();
            let mut sources = Vec::new();
            if has_new_codec || has_new_target {
                let setting = if has_new_target { "dead_letter" } else { "codec" };
                targets.extend(topic.settings.dead_letter.clone().map(|name| (setting, name)));
            }
            if has_new_codec {
                targets.extend(topic.children.iter().map(|link| ("codec", Arc::clone(&link.name))));
                sources.extend(topic.parent.as_ref().map(|link| Arc::clone(&link.name)));
                // Senders keep the name of a deleted dead-letter topic, so a new topic can have some.
                sources.extend(self.senders_after(planned, &topic.name).await?);
            }
            for (setting, name) in targets {
                if let Some(target) = self.after_if_any(planned, &name).await? {
                    self.check_encrypted_copy(caller, setting, topic, &target).await?;
                }
            }
            for name in sources {
                if let Some(source) = self.after_if_any(planned, &name).await? {
                    self.check_encrypted_copy(caller, "codec", &source, topic).await?;
                }
            }
            Ok(())
        })
    }

    /// Returns the topics that must encrypt before the topic `name` can get `codec`: those that it copies to, if it begins
    /// to encrypt.
    pub(crate) async fn encrypted_before(
        &self,
        caller: &Caller,
        name: &str,
        codec: &Value,
    ) -> Option<Vec<Arc<str>>> {
        let entry = self.get(name).await.ok()?;
        let targets = linked(&entry.topic);
        if targets.is_empty() || entry.hosted.is_encrypted() != Some(false) {
            return None;
        }
        let given = GivenSettings { codec: Some(codec.clone()), ..GivenSettings::default() };
        let wanted = self.settings_with(caller, &entry.topic, given).await.ok()?;
        self.shards.encrypts(wanted.codec.as_ref()).await.ok()?.then_some(targets)
    }

    /// Returns the topics that would store encrypted messages in clear, each with the codec that it needs. Such links come
    /// from an earlier release, or from a change of the default codec. A topic comes before those that copy to it.
    pub(crate) async fn copies_in_clear(&self) -> Result<Vec<(Topic, GivenSettings)>, BrokerError> {
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        // From the metastore, because the shard may not have read its topics yet.
        let mut sources = self.meta.all_topics().await?;
        sources.retain(|topic| !linked(topic).is_empty());
        for source in sources {
            let source = self.get(&source.name).await.ok();
            let Some(source) = source.filter(|one| one.hosted.is_encrypted() == Some(true)) else { continue };
            let codec = source.topic.settings.codec.as_ref().unwrap_or(&self.configuration().storage.codec);
            // The flag says that the targets of the topic are done.
            let mut path = vec![(Arc::clone(&source.topic), false)];
            while let Some((topic, is_done)) = path.pop() {
                if is_done {
                    let settings = GivenSettings { codec: Some(codec.clone()), ..GivenSettings::default() };
                    found.extend((topic.id != source.topic.id).then(|| (Topic::clone(&topic), settings)));
                } else if seen.insert(topic.id) {
                    path.push((Arc::clone(&topic), true));
                    for name in linked(&topic) {
                        let target =
                            self.get(&name).await.ok().filter(|one| one.hosted.is_encrypted() == Some(false));
                        path.extend(target.map(|target| (Arc::clone(&target.topic), false)));
                    }
                }
            }
        }
        Ok(found)
    }
}

/// Returns the words for a topic in an error. They have its name only if `caller` may see it.
pub(crate) fn name_for(caller: &Caller, topic: &Topic) -> String {
    if caller.may_see(topic) { format!("topic {}", topic.name) } else { "a topic of another user".to_owned() }
}
