//! Extracts one topic from a data directory, so that another broker can adopt it.
//!
//! Some of its messages may still be only in the produce log. A shard that knows no other topic moves them to their
//! partitions.

use std::{sync::Arc, time::Duration};

use narad_backup::TopicRecord;
use narad_core::{
    disk::DiskExt,
    plugin::Registry,
    runtime::Runtime,
    store::{Store, TopicSpec},
};
use narad_meta::{GivenSettings, MetaStore, RedbMetaStore, TopicChange};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::{
    BrokerError,
    settings::BrokerSettings,
    shard::{Common, Role, Shard, produce_logs::stuck, startup},
    tasks::blocking,
};

/// How long messages may wait for a partition that fails.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often the backlog is looked at.
const LOOK: Duration = Duration::from_millis(10);
/// How many topics are read from the metastore at a time.
const PAGE: usize = 1000;

/// Prepares the directory of the topic `name` for [adoption](crate::Session::adopt_topic), which then restores its
/// messages, consumer positions, consumer groups and settings.
///
/// The data directory in `settings` must contain `meta`, the produce logs and `topics/<name>`, and no other topic.
/// Afterwards, only the topic's directory is usable. Returns true if its codecs are available and none of its frames is
/// encrypted.
///
/// # Errors
/// `NoTopic`; `Waiting` if messages do not reach their partitions, for example because an encryption key is missing;
/// any error of [`Broker::open`](crate::Broker::open).
pub async fn separate_topic(
    registry: Registry,
    mut settings: BrokerSettings,
    name: &str,
) -> Result<bool, BrokerError> {
    let runtime = Runtime::default();
    let (disk, data_dir) = (Arc::clone(runtime.disk()), settings.storage.data_dir.clone());
    let record = {
        let (disk, meta_dir) = (Arc::clone(&disk), data_dir.join("meta"));
        let meta = blocking(move || RedbMetaStore::open(disk, &meta_dir)).await??;
        let record = keep_only(&meta, name).await;
        meta.close().await;
        record?
    };
    // Send no notifications for restored messages.
    settings.storage.wake = Value::from("silent");
    let shard = Shard::open(runtime, &Common::new(registry, settings, |_| ()), Role::First, None).await?;
    startup::open_partitions(&shard);
    let spec = shard.catalog.topic(name).await?.spec().ok().map(|spec| TopicSpec::clone(spec));
    let (store, opened) = (shard.store.clone(), spec.clone());
    // The files state a partition's high watermark only after it was opened and closed.
    blocking(move || store.open_all(opened.as_slice(), None)).await?;
    let moved = empty_produce_logs(&shard).await;
    let store = shard.store.clone();
    let is_plain = blocking(move || spec.is_some_and(|spec| has_only_plain_frames(&store, &spec))).await;
    shard.close(PATIENCE).await?;
    moved?;
    let dir = data_dir.join("topics").join(name);
    let write = move || {
        // A topic without messages may have no directory.
        disk.create_dir_all_durable(&dir)?;
        record.write(&*disk, &dir)
    };
    blocking(write).await?.map_err(|error| narad_core::Error::io("write", data_dir, error))?;
    is_plain
}

/// Returns true if it is certain that no frame of the topic is encrypted, whatever codec the topic has today.
fn has_only_plain_frames(store: &Store, spec: &TopicSpec) -> bool {
    let is_plain = |number| spec.readable.get(number).is_some_and(|codec| !codec.encrypts());
    store.codecs_in_use(spec).ok().flatten().is_some_and(|used| used.into_iter().all(is_plain))
}

/// Deletes all other topics from the metadata and returns the record of this one. Also sets its retention to `forever`.
async fn keep_only(meta: &RedbMetaStore, name: &str) -> Result<TopicRecord, BrokerError> {
    let Some(topic) = meta.topic(name).await? else { return Err(BrokerError::NoTopic(name.to_owned())) };
    if !topic.places.is_empty() {
        let reason = format!(
            "{name} lies in the shards of a cluster, so it can be restored only with the whole backup"
        );
        return Err(BrokerError::invalid("topic", reason));
    }
    let schema = meta.schema(topic.id, topic.schema_version).await?;
    let record = TopicRecord::new(&topic, schema, &meta.groups().await?);
    loop {
        let page = meta.topics(None, PAGE).await?;
        let others: Vec<_> = page.iter().filter(|other| other.id != topic.id).collect();
        if others.is_empty() {
            break;
        }
        for other in others {
            meta.delete_topic(&other.name, other.id).await?;
        }
    }
    let forever = GivenSettings { retention: Some(Value::from("forever")), ..GivenSettings::default() };
    meta.update_topic(name, topic.id, TopicChange::from(forever)).await?;
    Ok(record)
}

/// Waits until every message is in its partition.
async fn empty_produce_logs(shard: &Shard) -> Result<(), BrokerError> {
    let begun = Instant::now();
    while shard.produce_logs.backlog() > 0 {
        let failing = shard.produce_logs.failing();
        if !failing.is_empty() && begun.elapsed() > PATIENCE {
            return Err(stuck(&failing));
        }
        sleep(LOOK).await;
    }
    Ok(())
}
