//! The metastore of a node of a cluster.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use async_trait::async_trait;
use narad_core::identity::Incarnation;
use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::{
    change::{Change, Recorded, encode, read_answer},
    image::Image,
};
use crate::{
    Group, Learned, Link, Linked, MetaError, MetaStore, MoveStep, NewLink, SchemaVersion, TableChange,
    TableRefusal, Topic, TopicChange, User, UserChange,
};

/// The way to the node that has the metastore.
#[async_trait]
pub trait Leader: Debug + Send + Sync + 'static {
    /// Passes `change` to [`RedbMetaStore::answer`](crate::RedbMetaStore::answer) of the leader. Returns the answer once
    /// the copy has the change.
    async fn change(&self, change: Vec<u8>) -> Result<Vec<u8>, MetaError>;
}

/// A copy of the metadata in memory. It is empty until it has loaded an image.
///
/// It can be older than the leader's. So a topic that it lacks may exist: drop nothing for that reason.
#[derive(Debug)]
pub struct MetaCopy {
    /// `None` once it is closed.
    image: RwLock<Option<Arc<Image>>>,
    version: watch::Sender<u64>,
    leader: Arc<dyn Leader>,
}

impl MetaCopy {
    /// Creates an empty copy.
    pub fn new(leader: Arc<dyn Leader>) -> Self {
        Self { image: RwLock::new(Some(Arc::default())), version: watch::Sender::new(0), leader }
    }

    /// Replaces the content with an [image](crate::RedbMetaStore::image), unless that is older.
    ///
    /// # Errors
    /// This version of the program cannot read the image.
    pub fn load(&self, image: &[u8]) -> Result<(), MetaError> {
        let new = Arc::new(Image::decode(image)?);
        let mut current = self.image.write();
        if let Some(image) = current.as_mut().filter(|image| image.version < new.version) {
            *image = new;
            // A reader that sees this version waits for the lock, and then gets the new image.
            self.version.send_replace(image.version);
        }
        Ok(())
    }

    fn image(&self) -> Result<Arc<Image>, MetaError> {
        self.image.read().clone().ok_or(MetaError::Closed)
    }

    async fn change<T: DeserializeOwned>(&self, change: Change) -> Result<T, MetaError> {
        self.image()?;
        read_answer(&self.leader.change(encode(&change)?).await?)
    }

    async fn link(&self, change: Change) -> Result<Linked, MetaError> {
        let (Recorded(parent), Recorded(child)) = self.change(change).await?;
        Ok(Linked { parent, child })
    }
}

#[async_trait]
impl MetaStore for MetaCopy {
    fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    async fn create_topic_with_schema(
        &self,
        topic: Topic,
        schema: Option<Arc<str>>,
    ) -> Result<Topic, MetaError> {
        self.change(Change::CreateTopic(Recorded(topic), schema)).await.map(|Recorded(topic)| topic)
    }

    async fn create_child(
        &self,
        child: Topic,
        schema: Option<Arc<str>>,
        link: NewLink,
    ) -> Result<Linked, MetaError> {
        self.link(Change::CreateChild(Recorded(child), schema, link)).await
    }

    async fn attach(&self, child: &str, child_id: Incarnation, link: NewLink) -> Result<Linked, MetaError> {
        self.link(Change::Attach(child.to_owned(), child_id, link)).await
    }

    async fn detach(&self, child: &str, epoch: u64) -> Result<(), MetaError> {
        self.change(Change::Detach(child.to_owned(), epoch)).await
    }

    async fn links(&self) -> Result<Vec<Link>, MetaError> {
        let image = self.image()?;
        let link_of = |Recorded(child): &Recorded<Topic>| {
            let parent = child.parent.clone()?;
            let Recorded(of) = image.topics.get(&parent.name).filter(|of| of.0.id == parent.id)?;
            let parent_partitions = of.settings.partitions;
            Some(Link { child: Arc::clone(&child.name), child_id: child.id, parent, parent_partitions })
        };
        Ok(image.topics.values().filter_map(link_of).collect())
    }

    async fn topic(&self, name: &str) -> Result<Option<Topic>, MetaError> {
        Ok(self.image()?.topics.get(name).map(|topic| topic.0.clone()))
    }

    async fn topics(&self, after: Option<&str>, limit: usize) -> Result<Vec<Topic>, MetaError> {
        let (image, start) = (self.image()?, after.map_or(Unbounded, Excluded));
        let page = image.topics.range::<str, _>((start, Unbounded)).take(limit);
        Ok(page.map(|(_, topic)| topic.0.clone()).collect())
    }

    async fn update_topic(
        &self,
        name: &str,
        id: Incarnation,
        change: TopicChange,
    ) -> Result<Topic, MetaError> {
        self.change(Change::UpdateTopic(name.to_owned(), id, change)).await.map(|Recorded(topic)| topic)
    }

    async fn update_table(
        &self,
        name: &str,
        id: Incarnation,
        table: TableChange,
        change: TopicChange,
    ) -> Result<Result<Topic, TableRefusal>, MetaError> {
        let changed: Result<_, _> =
            self.change(Change::UpdateTable(name.to_owned(), id, table, change)).await?;
        Ok(changed.map(|Recorded(topic)| topic))
    }

    async fn remember(&self, learned: Vec<Learned>) -> Result<(), MetaError> {
        self.change(Change::Remember(learned)).await
    }

    async fn note_default_group(&self, name: &str, id: Incarnation) -> Result<(), MetaError> {
        self.change(Change::NoteDefaultGroup(name.to_owned(), id)).await
    }

    async fn step_move(&self, name: &str, id: Incarnation, step: MoveStep) -> Result<bool, MetaError> {
        self.change(Change::StepMove(name.to_owned(), id, step)).await
    }

    async fn delete_topic(&self, name: &str, id: Incarnation) -> Result<(), MetaError> {
        self.change(Change::DeleteTopic(name.to_owned(), id)).await
    }

    async fn schemas(&self, id: Incarnation) -> Result<Vec<SchemaVersion>, MetaError> {
        let image = self.image()?;
        let of_topic = image.schemas.iter().filter(|(topic, ..)| *topic == id);
        Ok(of_topic
            .map(|(_, version, text)| SchemaVersion { version: *version, text: Arc::clone(text) })
            .collect())
    }

    async fn schema(&self, id: Incarnation, version: u32) -> Result<Option<Arc<str>>, MetaError> {
        Ok(self
            .schemas(id)
            .await?
            .into_iter()
            .find(|schema| schema.version == version)
            .map(|schema| schema.text))
    }

    async fn create_group(&self, topic: &str, group: Group) -> Result<Group, MetaError> {
        self.change(Change::CreateGroup(topic.to_owned(), group)).await
    }

    async fn groups(&self) -> Result<Vec<Group>, MetaError> {
        Ok(self.image()?.groups.clone())
    }

    async fn groups_of(&self, topic: Incarnation) -> Result<Vec<Group>, MetaError> {
        Ok(self.image()?.groups.iter().filter(|group| group.topic == topic).cloned().collect())
    }

    async fn touch_groups(&self, used: Vec<Group>) -> Result<(), MetaError> {
        self.change(Change::TouchGroups(used)).await
    }

    async fn delete_group(&self, group: Group) -> Result<(), MetaError> {
        self.change(Change::DeleteGroup(group)).await
    }

    async fn is_deleted(&self, id: Incarnation) -> Result<bool, MetaError> {
        Ok(self.image()?.deleted.contains(&id.to_string()))
    }

    async fn coordinators(&self) -> Result<BTreeMap<u32, u32>, MetaError> {
        Ok(self.image()?.coordinators.clone())
    }

    async fn pick_coordinator(&self, slot: u32, shard: u32) -> Result<u32, MetaError> {
        self.change(Change::PickCoordinator(slot, shard)).await
    }

    async fn create_user(&self, user: User) -> Result<User, MetaError> {
        self.change(Change::CreateUser(Recorded(user))).await.map(|Recorded(user)| user)
    }

    async fn user(&self, name: &str) -> Result<Option<User>, MetaError> {
        Ok(self.image()?.users.get(name).map(|user| user.0.clone()))
    }

    async fn users(&self) -> Result<Vec<User>, MetaError> {
        Ok(self.image()?.users.values().map(|user| user.0.clone()).collect())
    }

    async fn update_user(&self, name: &str, change: UserChange) -> Result<User, MetaError> {
        self.change(Change::UpdateUser(name.to_owned(), change)).await.map(|Recorded(user)| user)
    }

    async fn delete_user(&self, name: &str) -> Result<(), MetaError> {
        self.change(Change::DeleteUser(name.to_owned())).await
    }

    async fn close(&self) {
        *self.image.write() = None;
    }
}
