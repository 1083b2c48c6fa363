//! The error of a change, on its way from the leader. It keeps each variant that a front end may look for.

use std::{collections::BTreeSet, sync::Arc};

use narad_meta::{LinkRefusal, MetaError, TableRefusal};
use narad_security::quotas::Exceeded;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::wire::Refusal;
use crate::BrokerError;

/// Defines [`ChangeRefusal`], with the variants that travel as they are: first those with one value, then the others.
macro_rules! with_variants {
    ($($plain:ident($value:ty)),*; $($named:ident { $($field:ident: $type:ty),* }),*) => {
        #[derive(Serialize, Deserialize)]
        pub(crate) enum ChangeRefusal {
            $($plain($value),)*
            $($named { $($field: $type),* },)*
            Invalid { name: String, reason: String },
            TooManyTopics { user: Arc<str>, most: u64 },
            TooManyGroups { topic: String },
            SchemaMoved { name: String, current: u32 },
            Other(Refusal),
        }

        impl From<BrokerError> for ChangeRefusal {
            fn from(error: BrokerError) -> Self {
                match error {
                    $(BrokerError::$plain(value) => Self::$plain(value),)*
                    $(BrokerError::$named { $($field),* } => Self::$named { $($field),* },)*
                    BrokerError::Invalid { name, reason } => Self::Invalid { name: name.to_owned(), reason },
                    BrokerError::Quota(Exceeded::Topics { user, most }) => Self::TooManyTopics { user, most },
                    BrokerError::Meta(MetaError::TooManyGroups { topic }) => Self::TooManyGroups { topic },
                    BrokerError::Meta(MetaError::SchemaMoved { name, current }) => Self::SchemaMoved { name, current },
                    other => Self::Other(other.into()),
                }
            }
        }

        impl From<ChangeRefusal> for BrokerError {
            fn from(refusal: ChangeRefusal) -> Self {
                match refusal {
                    $(ChangeRefusal::$plain(value) => Self::$plain(value),)*
                    $(ChangeRefusal::$named { $($field),* } => Self::$named { $($field),* },)*
                    ChangeRefusal::Invalid { name, reason } => Self::Invalid { name: lasting(name), reason },
                    ChangeRefusal::TooManyTopics { user, most } => Self::Quota(Exceeded::Topics { user, most }),
                    ChangeRefusal::TooManyGroups { topic } => Self::Meta(MetaError::TooManyGroups { topic }),
                    ChangeRefusal::SchemaMoved { name, current } => Self::Meta(MetaError::SchemaMoved { name, current }),
                    ChangeRefusal::Other(refusal) => refusal.into(),
                }
            }
        }
    };
}

with_variants! {
    ClusterRefuses(String),
    DeadLetterRoute(String),
    Forbidden(Arc<str>),
    InBucket(Arc<str>),
    Link(LinkRefusal),
    NoUser(String),
    NotInCluster(String),
    SchemaConflict(String),
    Table(TableRefusal),
    TopicName(String),
    UserChanged(String),
    UserExists(String);
    NoAccessKey { user: String, id: String },
    NoChild { parent: String, child: String },
    NoToken { user: String, id: String },
    TooManyTokens { user: String, count: usize },
    TopicExists { existing: Arc<str> },
    TopicExistsInOtherCase { existing: Arc<str> }
}

/// Keeps the name of an argument for good. These names are literals in the leader's program, so there are few.
fn lasting(name: String) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock();
    let name = names.get(&*name).copied().unwrap_or_else(|| name.leak());
    names.insert(name);
    name
}
