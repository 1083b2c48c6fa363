//! The changes that a copy passes to the leader, and their answers, as JSON.

use std::sync::Arc;

use narad_core::identity::Incarnation;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Group, Learned, LinkRefusal, MetaError, MetaStore, MoveStep, NewLink, RedbMetaStore, TableChange, Topic,
    TopicChange, User, UserChange,
};

/// A call of [`MetaStore`] that changes something, with its arguments.
#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    CreateTopic(Topic, Option<Arc<str>>, Vec<Group>),
    CreateChild(Topic, Option<Arc<str>>, NewLink),
    Attach(String, Incarnation, NewLink),
    Detach(String, u64),
    UpdateTopic(String, Incarnation, TopicChange),
    UpdateTable(String, Incarnation, TableChange, TopicChange),
    Remember(Vec<Learned>),
    NoteDefaultGroup(String, Incarnation),
    StepMove(String, Incarnation, MoveStep),
    DeleteTopic(String, Incarnation),
    CreateGroup(String, Group),
    TouchGroups(Vec<Group>),
    DeleteGroup(Group),
    PickCoordinator(u32, u32),
    PickId(u64),
    CreateUser(User),
    UpdateUser(String, UserChange),
    DeleteUser(String),
}

impl RedbMetaStore {
    /// Makes a change that a [`MetaCopy`](super::MetaCopy) has passed on, and returns the answer for it.
    ///
    /// # Errors
    /// The bytes are no change.
    pub async fn answer(&self, change: &[u8]) -> Result<Vec<u8>, MetaError> {
        match decode(change)? {
            Change::CreateTopic(topic, schema, groups) => {
                answer(self.create_topic_with(topic, schema, groups).await)
            }
            Change::CreateChild(child, schema, link) => answer(self.create_child(child, schema, link).await),
            Change::Attach(child, id, link) => answer(self.attach(&child, id, link).await),
            Change::Detach(child, epoch) => answer(self.detach(&child, epoch).await),
            Change::UpdateTopic(name, id, change) => answer(self.update_topic(&name, id, change).await),
            Change::UpdateTable(name, id, table, change) => {
                answer(self.update_table(&name, id, table, change).await)
            }
            Change::Remember(learned) => answer(self.remember(learned).await),
            Change::NoteDefaultGroup(name, id) => answer(self.note_default_group(&name, id).await),
            Change::StepMove(name, id, step) => answer(self.step_move(&name, id, step).await),
            Change::DeleteTopic(name, id) => answer(self.delete_topic(&name, id).await),
            Change::CreateGroup(topic, group) => answer(self.create_group(&topic, group).await),
            Change::TouchGroups(used) => answer(self.touch_groups(used).await),
            Change::DeleteGroup(group) => answer(self.delete_group(group).await),
            Change::PickCoordinator(slot, shard) => answer(self.pick_coordinator(slot, shard).await),
            Change::PickId(id) => answer(self.pick_id(id).await),
            Change::CreateUser(user) => answer(self.create_user(user).await),
            Change::UpdateUser(name, change) => answer(self.update_user(&name, change).await),
            Change::DeleteUser(name) => answer(self.delete_user(&name).await),
        }
    }
}

fn answer(outcome: Result<impl Serialize, MetaError>) -> Result<Vec<u8>, MetaError> {
    encode(&outcome.map_err(Refusal::from))
}

/// Reads what [`RedbMetaStore::answer`] has returned.
pub(super) fn read_answer<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MetaError> {
    Ok(decode::<Result<T, Refusal>>(bytes)??)
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, MetaError> {
    serde_json::to_vec(value).map_err(|error| MetaError::Failed { source: Arc::new(error) })
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MetaError> {
    serde_json::from_slice(bytes).map_err(|error| MetaError::Failed { source: Arc::new(error) })
}

/// A [`MetaError`] on its way. Errors from below keep only their text.
#[derive(Serialize, Deserialize)]
enum Refusal {
    Exists(Arc<str>, Arc<str>),
    NotFound(String),
    UserExists(String),
    NoUser(String),
    UserChanged(String),
    SchemaMoved(String, u32),
    TooManyGroups(String),
    NotLinked(String),
    Link(LinkRefusal),
    DiskFull(String),
    Unavailable(String),
    Failed(String),
}

impl From<MetaError> for Refusal {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::Exists { existing, wanted } => Self::Exists(existing, wanted),
            MetaError::NotFound { name } => Self::NotFound(name),
            MetaError::UserExists { name } => Self::UserExists(name),
            MetaError::NoUser { name } => Self::NoUser(name),
            MetaError::UserChanged { name } => Self::UserChanged(name),
            MetaError::SchemaMoved { name, current } => Self::SchemaMoved(name, current),
            MetaError::TooManyGroups { topic } => Self::TooManyGroups(topic),
            MetaError::NotLinked { child } => Self::NotLinked(child),
            MetaError::Link(refusal) => Self::Link(refusal),
            MetaError::DiskFull { source } => Self::DiskFull(source.to_string()),
            MetaError::Unavailable { source } => Self::Unavailable(source.to_string()),
            MetaError::Failed { source } => Self::Failed(source.to_string()),
            MetaError::CannotOpen { .. } | MetaError::Closed => Self::Unavailable(error.to_string()),
            MetaError::Unreadable { .. } | MetaError::UnreadableUser { .. } => {
                Self::Failed(error.to_string())
            }
        }
    }
}

impl From<Refusal> for MetaError {
    fn from(refusal: Refusal) -> Self {
        let source = |text: String| Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(text));
        match refusal {
            Refusal::Exists(existing, wanted) => Self::Exists { existing, wanted },
            Refusal::NotFound(name) => Self::NotFound { name },
            Refusal::UserExists(name) => Self::UserExists { name },
            Refusal::NoUser(name) => Self::NoUser { name },
            Refusal::UserChanged(name) => Self::UserChanged { name },
            Refusal::SchemaMoved(name, current) => Self::SchemaMoved { name, current },
            Refusal::TooManyGroups(topic) => Self::TooManyGroups { topic },
            Refusal::NotLinked(child) => Self::NotLinked { child },
            Refusal::Link(refusal) => Self::Link(refusal),
            Refusal::DiskFull(text) => Self::DiskFull { source: source(text) },
            Refusal::Unavailable(text) => Self::Unavailable { source: source(text) },
            Refusal::Failed(text) => Self::Failed { source: source(text) },
        }
    }
}
