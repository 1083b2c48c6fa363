//! A [`BrokerError`] on its way to another node. It keeps each variant that the broker or a front end may look for.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use narad_core::format::Offset;
use narad_meta::{LinkRefusal, MetaError, TableRefusal};
use narad_security::quotas::Exceeded;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{BrokerError, ErrorKind};

/// Defines [`Refusal`], with the variants that travel as they are: first those with one value, then the others.
macro_rules! with_variants {
    ($($plain:ident($value:ty)),*; $($named:ident { $($field:ident: $type:ty),* }),*) => {
        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub(crate) enum Refusal {
            $($plain($value),)*
            $($named { $($field: $type),* },)*
            Invalid { name: String, reason: String },
            TooManyTopics { user: Arc<str>, most: u64 },
            TooManyGroups { topic: String },
            SchemaMoved { name: String, current: u32 },
            /// The call has arrived after its deadline.
            Late,
            Other { text: String, kind: ErrorKind, retry_after: Option<Duration> },
        }

        impl From<BrokerError> for Refusal {
            fn from(error: BrokerError) -> Self {
                match error {
                    $(BrokerError::$plain(value) => Self::$plain(value),)*
                    $(BrokerError::$named { $($field),* } => Self::$named { $($field),* },)*
                    BrokerError::Invalid { name, reason } => Self::Invalid { name: name.to_owned(), reason },
                    BrokerError::Quota(Exceeded::Topics { user, most }) => Self::TooManyTopics { user, most },
                    BrokerError::Meta(MetaError::TooManyGroups { topic }) => Self::TooManyGroups { topic },
                    BrokerError::Meta(MetaError::SchemaMoved { name, current }) => Self::SchemaMoved { name, current },
                    BrokerError::ShuttingDown => Self::Away("the owner of the shard is closing it".to_owned()),
                    other => Self::Other { text: other.to_string(), kind: other.kind(), retry_after: other.retry_after() },
                }
            }
        }

        impl From<Refusal> for BrokerError {
            fn from(refusal: Refusal) -> Self {
                match refusal {
                    $(Refusal::$plain(value) => Self::$plain(value),)*
                    $(Refusal::$named { $($field),* } => Self::$named { $($field),* },)*
                    Refusal::Invalid { name, reason } => Self::Invalid { name: lasting(name), reason },
                    Refusal::TooManyTopics { user, most } => Self::Quota(Exceeded::Topics { user, most }),
                    Refusal::TooManyGroups { topic } => Self::Meta(MetaError::TooManyGroups { topic }),
                    Refusal::SchemaMoved { name, current } => Self::Meta(MetaError::SchemaMoved { name, current }),
                    Refusal::Late => Self::Away("the call did not reach the other node in time".to_owned()),
                    Refusal::Other { text, kind, retry_after } => Self::Remote { text, kind, retry_after },
                }
            }
        }
    };
}

with_variants! {
    Away(String),
    ClusterRefuses(String),
    DeadLetterRoute(String),
    Forbidden(Arc<str>),
    InBucket(Arc<str>),
    InDoubt(String),
    KeyReused(String),
    Link(LinkRefusal),
    Missing(Arc<str>),
    Moved(u32),
    NoTopic(String),
    NoUser(String),
    NotInCluster(String),
    SchemaConflict(String),
    Table(TableRefusal),
    TopicName(String),
    UserChanged(String),
    UserExists(String),
    Waiting(String);
    DiskFull {},
    Expired { offset: Offset, oldest: Offset },
    LeaseGone {},
    NoAccessKey { user: String, id: String },
    NoChild { parent: String, child: String },
    NoGroup { topic: Arc<str>, group: String },
    NoToken { user: String, id: String },
    Overloaded {},
    ReplicaAway {},
    TooManyTokens { user: String, count: usize },
    TopicExists { existing: Arc<str> },
    TopicExistsInOtherCase { existing: Arc<str> },
    Unconfirmed {},
    WrongOffset { expected: Offset, next: Offset }
}

/// Keeps the name of an argument for good. These names are literals in the other node's program, so there are few.
fn lasting(name: String) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock();
    let name = names.get(&*name).copied().unwrap_or_else(|| name.leak());
    names.insert(name);
    name
}
