//! Puts the directory of a topic in the bucket or only on the local disk, and moves local topics to the bucket.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_core::{Error, identity::PartitionId};
use narad_meta::{Durability, GivenSettings, MetaError, Topic, TopicChange};
use tokio::{sync::OwnedRwLockWriteGuard, time::timeout};

use crate::{
    BrokerError,
    shard::{Hosted, Role, Shard, produce_logs::stuck},
    tasks::blocking,
};

/// How long the producers of a topic wait while its last local messages reach their partitions.
const MOVE_WAIT: Duration = Duration::from_secs(5);

/// Includes a directory below `topics/` in the bucket, or excludes it.
pub(in crate::shard) async fn place(
    shard: &Shard,
    directory: &str,
    durability: Option<Durability>,
) -> Result<(), BrokerError> {
    // The corrections use the records from before this change, so they must come first.
    correct_once(shard).await?;
    set_place(shard, directory, durability).await
}

async fn set_place(
    shard: &Shard,
    directory: &str,
    durability: Option<Durability>,
) -> Result<(), BrokerError> {
    let (disk, dir) = (Arc::clone(shard.runtime.disk()), shard.store.topic_dir(directory));
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => BrokerError::InBucket(directory.into()),
        _ => Error::io("place", &dir, error).into(),
    };
    if durability != Some(Durability::Local) {
        if let Some(replica) = disk.replica() {
            replica.include(dir.clone()).await.map_err(failed)?;
        }
        return Ok(());
    }
    let excluded = dir.clone();
    let exclude = move || disk.replica().map_or(Ok(()), |replica| replica.exclude(&excluded));
    blocking(exclude).await?.map_err(failed)
}

impl Shard {
    /// Copies a local topic to the bucket. Its producers wait until the returned guard is dropped: later messages go
    /// through the other produce log, and must not overtake earlier ones. Hold it until the metastore has the new
    /// durability.
    ///
    /// # Errors
    /// `Missing` if a part of the topic is on another disk, and `Waiting` if earlier messages do not reach their
    /// partitions.
    pub(crate) async fn move_to_bucket(
        &self,
        topic: &Topic,
    ) -> Result<OwnedRwLockWriteGuard<()>, BrokerError> {
        let begun = Instant::now();
        let entry = self.catalog.same(topic).await?;
        require_all_files(self, &entry).await?;
        if let Some(log) = &self.produce_logs.local
            && !log.failing().is_empty()
            && !log.is_clear_of(topic.id)
        {
            return Err(stuck(&log.failing()));
        }
        place(self, &topic.name, Some(Durability::Shared)).await?;
        let last_turn = Arc::clone(&entry.state.turns).write_owned().await;
        messages_arrived(self, topic).await?;
        tracing::info!(topic = %topic.name, took = ?begun.elapsed(), "the bucket has the topic");
        Ok(last_turn)
    }
}

/// Waits until the accepted messages of a local topic are in their partitions. Then tries to keep a crash from repeating
/// them.
async fn messages_arrived(shard: &Shard, topic: &Topic) -> Result<(), BrokerError> {
    let Some(log) = &shard.produce_logs.local else { return Ok(()) };
    timeout(MOVE_WAIT, log.clear_of(topic.id)).await.map_err(|_| stuck(&log.failing()))?;
    let cause = match timeout(MOVE_WAIT, log.sync_checkpoint()).await {
        Ok(Ok(true)) => return Ok(()),
        Ok(Ok(false)) => stuck(&log.failing()).to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the disk is slow".to_owned(),
    };
    tracing::warn!(topic = %topic.name, cause, "a crash may repeat the last local messages");
    Ok(())
}

/// Fails if files of a partition are missing, because the bucket would get an incomplete topic.
async fn require_all_files(shard: &Shard, entry: &Hosted) -> Result<(), BrokerError> {
    let (store, spec) = (shard.store.clone(), Arc::clone(entry.spec()?));
    let look = move || {
        (0..spec.partitions).try_for_each(|partition| store.stats(&spec, PartitionId(partition)).map(drop))
    };
    match blocking(look).await? {
        Err(Error::Missing { .. }) => Err(BrokerError::Missing(Arc::clone(&entry.topic.name))),
        looked => Ok(looked?),
    }
}

/// Makes the records of all topics agree with the places of their directories, once after a start.
pub(in crate::shard) async fn correct_once(shard: &Shard) -> Result<(), BrokerError> {
    if shard.bucket.replica().is_none() || shard.role != Role::First {
        return Ok(());
    }
    let correct_all = || async {
        for topic in shard.meta.all_topics().await? {
            correct(shard, &topic).await?;
        }
        Ok(())
    };
    shard.places_corrected.get_or_try_init(correct_all).await.copied()
}

/// Gives a topic to the bucket if its record or its directory says so, and otherwise excludes it.
async fn correct(shard: &Shard, topic: &Topic) -> Result<(), BrokerError> {
    if !topic.is_beside_bucket() {
        // Older data can have a shared topic outside the bucket. Without files here it stays there, so that its disk
        // can be brought back.
        let (store, name) = (shard.store.clone(), Arc::clone(&topic.name));
        if blocking(move || store.has_files(&name)).await?.unwrap_or(false)
            && let Err(error) = set_place(shard, &topic.name, Some(Durability::Shared)).await
        {
            tracing::error!(topic = %topic.name, %error, "the bucket lacks this topic; the next start tries again");
        }
        return Ok(());
    }
    match set_place(shard, &topic.name, topic.settings.durability).await {
        // The broker died while it moved the topic, or its data directory was copied to a new bucket.
        Err(BrokerError::InBucket(_)) => {
            let settings = GivenSettings { durability: Some(Durability::Shared), ..GivenSettings::default() };
            match shard.meta.update_topic(&topic.name, topic.id, TopicChange::from(settings)).await {
                Ok(_) | Err(MetaError::NotFound { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            }
        }
        placed => placed,
    }
}
