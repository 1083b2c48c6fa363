//! Keeps a shard in step with the metadata: queue settings, groups, links and deletes.
//!
//! The shard compares what the metastore has with what it runs. So it needs no list of changes, and it also finds a
//! change that was made although its call failed. [`everything`] runs in the background whenever the version of the
//! metadata has advanced. A caller that has changed a topic waits for [`Shard::catch_up`], which reads only that one.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use narad_core::identity::Incarnation;
use narad_meta::{Link, MetaError, Topic};
use narad_queue::fanout;
use tokio::time::{sleep, timeout};

use crate::{
    BrokerError,
    shard::{Hosted, Role, Shard, leases, metadata::PAUSE, plugins::former_codecs},
};

/// How long a change waits to find out which codecs a topic that is not served still needs.
const CODECS_WAIT: Duration = Duration::from_secs(2);

/// Catches up with all links, and starts to catch up with each topic that differs from the metadata.
pub(in crate::shard) async fn everything(shard: Arc<Shard>) -> Result<(), MetaError> {
    links(&shard).await?;
    let topics = shard.meta.all_topics().await?;
    // Elsewhere, topics are created without a lookup in this shard.
    if shard.role != Role::First {
        let is_new = |topic: &&Topic| shard.catalog.cached(&topic.name, topic.id).is_none();
        for topic in topics.iter().filter(|topic| shard.catalog.concerns(topic)).filter(is_new) {
            // After a failure, the first call for the topic looks it up.
            _ = shard.catalog.read(&topic.name).await;
        }
    }
    let versions: HashMap<Incarnation, u64> = topics.iter().map(|topic| (topic.id, topic.version)).collect();
    let mut groups: HashMap<Incarnation, BTreeSet<u64>> = HashMap::new();
    for group in shard.meta.groups().await? {
        groups.entry(group.topic).or_default().insert(group.id);
    }
    for hosted in shard.catalog.entries() {
        let id = hosted.topic.id;
        drop_outdated_wish(&shard, &hosted, versions.get(&id).copied()).await?;
        let followed = hosted.state.followed.try_lock().map(|followed| followed.version);
        let known: BTreeSet<u64> = shard.groups.of(id).iter().map(|group| group.record.id).collect();
        if followed.is_ok_and(|followed| versions.get(&id) == Some(&followed))
            && known == groups.remove(&id).unwrap_or_default()
        {
            continue;
        }
        // In a task of its own: a topic whose files hang must not hold up the others.
        tokio::spawn(keep_trying(Arc::downgrade(&shard), hosted));
    }
    Ok(())
}

/// Stops making room for a refused request if the topic, now at `version`, or its owner has changed since. The quota may
/// be lifted. If it is not, the next refusal asks again.
async fn drop_outdated_wish(shard: &Shard, hosted: &Hosted, version: Option<u64>) -> Result<(), MetaError> {
    if hosted.state.wish.lock().is_none() {
        return Ok(());
    }
    let of_owner = match &hosted.topic.owner {
        Some(name) => shard.meta.user(name).await?.map(|owner| owner.version),
        None => None,
    };
    hosted.state.wish.lock().take_if(|wish| Some(wish.version) < version.max(of_owner));
    Ok(())
}

/// Catches up with a topic, and tries again while the metadata cannot be read.
async fn keep_trying(shard: Weak<Shard>, hosted: Arc<Hosted>) {
    while let Some(shard) = shard.upgrade() {
        let Err(error) = settings_and_groups(&shard, &hosted).await else { return };
        tracing::debug!(topic = %hosted.topic.name, %error, "a change of the topic could not be followed yet");
        if !matches!(error, BrokerError::Meta(_)) {
            return;
        }
        drop(shard);
        sleep(PAUSE).await;
    }
}

impl Shard {
    /// Waits until the shard runs a topic as the metadata have it: with its settings, groups and links, or not at all.
    /// `before` was looked up before the change that the caller waits for.
    pub(crate) async fn catch_up(&self, before: &Hosted) -> Result<(), BrokerError> {
        let now = settings_and_groups(self, before).await;
        let is_linked = |topic: &Topic| topic.parent.is_some() || !topic.children.is_empty();
        let may_have_other_links = match &now {
            Ok(Some(now)) if now.topic.version == before.topic.version => false,
            Ok(Some(now)) => is_linked(&before.topic) || is_linked(&now.topic),
            Ok(None) => is_linked(&before.topic),
            Err(_) => true,
        };
        if may_have_other_links {
            links(self).await?;
        }
        now.map(drop)
    }

    /// Like [`catch_up`](Self::catch_up), for a caller that has not looked the topic up in this shard.
    pub(crate) async fn catch_up_by_name(&self, name: &str, id: Incarnation) -> Result<(), BrokerError> {
        let hosted = match self.catalog.cached(name, id) {
            None => self.catalog.read(name).await?,
            known => known,
        };
        if let Some(hosted) = hosted {
            settings_and_groups(self, &hosted).await?;
        }
        Ok(links(self).await?)
    }

    /// Catches up with the settings and groups of a topic that was just looked up. Costs nothing while the metadata
    /// stay the same.
    pub(crate) async fn keep_up(&self, hosted: &Hosted) -> Result<(), BrokerError> {
        if !has_kept_up(hosted) {
            Box::pin(settings_and_groups(self, hosted)).await?;
        }
        Ok(())
    }
}

/// Returns true if the settings and groups of a topic are as new as its last lookup.
pub(in crate::shard) fn has_kept_up(hosted: &Hosted) -> bool {
    hosted.state.caught_up.load(Ordering::Acquire) >= hosted.checked.load(Ordering::Acquire)
}

/// Gives the logs and queues of a topic its current settings and groups. Returns the topic, unless it is deleted.
async fn settings_and_groups(shard: &Shard, before: &Hosted) -> Result<Option<Arc<Hosted>>, BrokerError> {
    let id = before.topic.id;
    let mut followed = before.state.followed.lock().await;
    let version = *shard.meta.version().borrow();
    let stored_groups = shard.meta.groups_of(id).await?;
    let now = shard.catalog.read(&before.topic.name).await?;
    let Some(mut now) = now.filter(|now| now.topic.id == id) else {
        shard.groups.forget_topic(id);
        return Ok(None);
    };

    let is_changed = now.topic.version != followed.version;
    let is_unserved = is_changed && now.check_served().is_err();
    if is_unserved {
        // It may lack only a codec that it no longer needs. After a timeout, this is retried later.
        let looked = timeout(CODECS_WAIT, former_codecs::without_unused(shard, Arc::clone(&now))).await;
        now = looked.unwrap_or(now);
    }
    let groups = shard.groups.set(id, stored_groups, &**shard.runtime.clock());
    if let Ok(queue) = now.queue() {
        groups.deleted.iter().for_each(|group| shard.queues.forget_group(&group.queue_of(queue)));
        if is_changed {
            shard.queues.configure(queue);
        }
    }
    let may_need_positions = is_unserved || now.topic.settings != followed.settings;
    *followed = Arc::clone(&now.topic);
    before.state.caught_up.store(version, Ordering::Release);
    // The rest reads files. If they hang, the topic can still be changed and deleted.
    drop(followed);

    if groups.has_new {
        leases::load_positions(shard, &now).await?;
    }
    if may_need_positions {
        leases::take_up(shard, &now).await;
    }
    Ok(Some(now))
}

/// Gives the fan-out the links of the metastore. When this returns, copying along removed links has stopped.
async fn links(shard: &Shard) -> Result<(), MetaError> {
    let _turn = shard.links.lock().await;
    let links = shard.meta.links().await.inspect_err(|_| shard.fanout.forget_certainty())?;
    shard.fanout.set_links(links.into_iter().map(to_copy_along).collect()).await;
    Ok(())
}

/// Turns a link of the metastore into one for the fan-out.
fn to_copy_along(link: Link) -> fanout::Link {
    let parent = link.parent;
    fanout::Link {
        parent: parent.name,
        parent_id: parent.id,
        parent_partitions: link.parent_partitions,
        child: link.child,
        child_id: link.child_id,
        epoch: parent.epoch,
        delay_ms: parent.delay_ms,
        starts: parent.offsets,
    }
}

#[cfg(test)]
mod tests;
