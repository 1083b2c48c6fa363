//! All metadata at one version.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use narad_core::identity::Incarnation;
use redb::{ReadTransaction, ReadableTable};
use serde::{Deserialize, Serialize};

use super::change::{Recorded, decode, encode};
use crate::{
    Group, MetaError, RedbMetaStore, Topic, User, coordinators,
    database::stored_version,
    failure::Failure,
    group, record, schemas,
    tables::{DELETED, TOPICS, open_if_there},
    users,
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Image {
    pub(super) version: u64,
    pub(super) topics: BTreeMap<Arc<str>, Recorded<Topic>>,
    pub(super) users: BTreeMap<Arc<str>, Recorded<User>>,
    pub(super) groups: Vec<Group>,
    #[serde(default)]
    pub(super) coordinators: BTreeMap<u32, u32>,
    /// The topic, the version and the text of each schema, in that order.
    pub(super) schemas: Vec<(Incarnation, u32, Arc<str>)>,
    pub(super) deleted: HashSet<String>,
}

impl Image {
    fn read(transaction: &ReadTransaction) -> Result<Self, Failure> {
        let mut image = Self {
            version: stored_version(transaction)?,
            groups: group::all(transaction)?,
            coordinators: coordinators::all(transaction)?,
            ..Self::default()
        };
        for entry in transaction.open_table(TOPICS)?.iter()? {
            let (name, bytes) = entry?;
            let topic = record::decode(name.value(), bytes.value())?;
            let schemas = schemas::all(transaction, topic.id)?.into_iter();
            image.schemas.extend(schemas.map(|schema| (topic.id, schema.version, schema.text)));
            image.topics.insert(Arc::clone(&topic.name), Recorded(topic));
        }
        for user in users::all(transaction)? {
            image.users.insert(Arc::clone(&user.name), Recorded(user));
        }
        if let Some(deleted) = open_if_there(transaction, DELETED)? {
            for entry in deleted.iter()? {
                image.deleted.insert(entry?.0.value().to_owned());
            }
        }
        Ok(image)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, MetaError> {
        decode(bytes)
    }
}

impl RedbMetaStore {
    /// Returns all metadata, for [`MetaCopy::load`](super::MetaCopy::load). They include the hashes of passwords.
    ///
    /// # Errors
    /// As each read.
    pub async fn image(&self) -> Result<Vec<u8>, MetaError> {
        self.reading(|transaction| Ok(encode(&Image::read(transaction)?)?)).await
    }
}
