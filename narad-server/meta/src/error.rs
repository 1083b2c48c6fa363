//! Errors of the metastore.

use std::{path::PathBuf, sync::Arc};

use crate::{LinkRefusal, group::MAX_GROUPS};

/// Why a metastore operation failed.
#[derive(Debug, Clone, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum MetaError {
    /// A topic has this name, or one that differs only in case.
    #[error("topic {existing} exists already")]
    Exists {
        /// The existing topic.
        existing: Arc<str>,
        /// The requested name.
        wanted: Arc<str>,
    },
    /// There is no such topic, or the name now belongs to another incarnation.
    #[error("there is no topic {name}")]
    NotFound {
        /// The requested name.
        name: String,
    },
    /// A user has this name.
    #[error("user {name} exists already")]
    UserExists {
        /// The name.
        name: String,
    },
    /// There is no such user.
    #[error("there is no user {name}")]
    NoUser {
        /// The requested name.
        name: String,
    },
    /// Another request changed the user's password or grants meanwhile.
    #[error("user {name} was changed meanwhile")]
    UserChanged {
        /// The user.
        name: String,
    },
    /// The topic's schema is no longer at the version that the change was based on.
    #[error("the schema of topic {name} is at version {current}")]
    SchemaMoved {
        /// The topic.
        name: String,
        /// The current version; 0 if there is none.
        current: u32,
    },
    /// The topic already has the maximum number of groups.
    #[error("topic {topic} has {MAX_GROUPS} consumer groups, and cannot have more")]
    TooManyGroups {
        /// The topic.
        topic: String,
    },
    /// The topic is not a child, or not through the given link.
    #[error("topic {child} is no child of that topic")]
    NotLinked {
        /// The topic that is not a child.
        child: String,
    },
    /// A rule for links forbids the change.
    #[error(transparent)]
    Link(LinkRefusal),
    /// The disk is full. Free space and retry. The requested change was made completely or not at all.
    #[error("no space left for metadata: {source}")]
    DiskFull {
        /// The store's error.
        #[serde(with = "text")]
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// This version of the program cannot read the record. Use the version that wrote it.
    #[error("the record of topic {name} cannot be read: {reason}")]
    Unreadable {
        /// The topic.
        name: String,
        /// What is wrong with the record.
        reason: String,
    },
    /// This version of the program cannot read the user's record. Use the version that wrote it.
    #[error("the record of user {name} cannot be read: {reason}")]
    UnreadableUser {
        /// The user.
        name: String,
        /// What is wrong with the record.
        reason: String,
    },
    /// The store's file cannot be opened: it is damaged, not a metastore, or unreadable for now. Nothing was changed.
    #[error("{} cannot be opened: {source}", path.display())]
    CannotOpen {
        /// The file.
        path: PathBuf,
        /// The store's error.
        #[serde(with = "text")]
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The store failed before the operation began, or during a read. Nothing was changed. Retry: the next call reopens
    /// the file.
    #[error("the metastore is not available: {source}")]
    Unavailable {
        /// The store's error.
        #[serde(with = "text")]
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The store was closed.
    #[error("the metastore is closed")]
    Closed,
    /// The store failed. The requested change may or may not have been made, so check before repeating it.
    #[error("the metastore failed: {source}")]
    Failed {
        /// The store's error.
        #[serde(with = "text")]
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
}

/// Sends a source to another node as its text.
mod text {
    use std::{error::Error, sync::Arc};

    use serde::{Deserialize, Deserializer, Serializer};

    type Source = Arc<dyn Error + Send + Sync>;

    pub(super) fn serialize<S: Serializer>(source: &Source, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(source)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Source, D::Error> {
        Ok(Arc::from(Box::<dyn Error + Send + Sync>::from(String::deserialize(from)?)))
    }
}
