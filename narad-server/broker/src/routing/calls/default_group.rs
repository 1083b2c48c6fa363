//! Tells all shards of a topic that its default group is in use, so that retention waits for it.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use narad_meta::{MetaError, Topic, internal::expects_default_group};
use tokio::time::{sleep, timeout};

use super::{Shards, call::TopicRef, leases::Queue, metadata::SPREAD};
use crate::{BrokerError, shard::Hosted};

/// The pause before the leader is asked again.
const PAUSE: Duration = Duration::from_secs(1);

impl Shards {
    /// Makes retention wait for the default group in every shard, also in later ones. Waits for at most a second.
    pub(crate) async fn expect_default_group(self: &Arc<Self>, hosted: &Hosted) {
        if !expects_default_group(&hosted.topic) {
            self.note_default_group(hosted).await;
        }
    }

    fn note_default_group<'a>(self: &'a Arc<Self>, hosted: &'a Hosted) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if !self.is_node() {
                // After a failure, the next request tries again.
                return drop(timeout(SPREAD, self.store_default_group(&hosted.topic)).await);
            }
            // A look counts as a use. So only the shards that are away now, and later ones, need the leader.
            let tell = || async move {
                tokio::spawn(Arc::clone(self).tell_leader(Arc::clone(&hosted.topic)));
                let queue = Queue::of(hosted, None);
                let nodes = self.by_node(&hosted.topic.shards());
                let looks = join_all(nodes.into_iter().map(|shards| self.look(shards, &queue)));
                _ = timeout(SPREAD, looks).await;
            };
            hosted.uses().default_group.get_or_init(tell).await;
        })
    }

    /// Tries until the metadata have it, the topic is deleted, or this node ends.
    async fn tell_leader(self: Arc<Self>, topic: Arc<Topic>) {
        let tell = async {
            while let Err(error) = self.store_default_group(&topic).await
                && !matches!(error, BrokerError::NoTopic(_) | BrokerError::Meta(MetaError::NotFound { .. }))
            {
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            () = self.at_home.leaves() => {}
            () = tell => {}
        }
    }

    async fn store_default_group(self: &Arc<Self>, topic: &Topic) -> Result<(), BrokerError> {
        let (meta, TopicRef { name, id }) = (self.meta.clone(), TopicRef::of(topic));
        self.note(async move { Ok(meta.note_default_group(&name, id).await?) }).await
    }
}
