//! A change of the metadata as a value, so that a copy can pass it to the leader.

use std::sync::Arc;

use narad_core::identity::Incarnation;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    Group, Learned, MetaError, MoveStep, NewLink, TableChange, Topic, TopicChange, User, UserChange,
};

/// A call of [`MetaStore`](crate::MetaStore) that changes something, with its arguments.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the method of the same name describes each variant")]
pub enum Change {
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

/// Converts the result of a change to JSON.
pub(super) fn answer(result: Result<impl Serialize, MetaError>) -> Result<Value, MetaError> {
    serde_json::to_value(result?).map_err(failed)
}

/// Converts an [`answer`] back.
pub(super) fn typed<T: DeserializeOwned>(answer: Value) -> Result<T, MetaError> {
    serde_json::from_value(answer).map_err(failed)
}

pub(super) fn failed(error: serde_json::Error) -> MetaError {
    MetaError::Failed { source: Arc::new(error) }
}
