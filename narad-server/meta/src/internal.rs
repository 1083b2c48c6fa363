//! For Narad's own crates. Not promised: any release can change or remove these items.

use crate::{PasswordHash, Topic, User, UserName};
pub use crate::{
    compaction::{COMPACTION, compaction_in, keeps_latest},
    copy::{
        change::Recorded,
        image::{Position, image_after},
        store::position_of,
    },
    group::MAX_GROUPS,
    journal::{Changed, Key},
    link::{check_link, check_retention},
    reads::records_read,
};

/// Sends a topic or a user as its [record](Recorded). Name it in `#[serde(with)]`.
pub mod as_record {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::copy::change::{HasRecord, Recorded};

    /// # Errors
    /// Those of `serializer`.
    pub fn serialize<T: HasRecord + Clone, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        Recorded(value.clone()).serialize(serializer)
    }

    /// # Errors
    /// This version of the program cannot read the record.
    pub fn deserialize<'de, T: HasRecord, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        Recorded::deserialize(deserializer).map(|Recorded(value)| value)
    }
}

/// Returns true if the default group is owed all messages, also in a shard from which it has never consumed.
pub fn expects_default_group(topic: &Topic) -> bool {
    topic.has_default_group || is_queue(topic)
}

/// Returns true if an SQS client has created or changed the topic. Such clients read in the default group. The record
/// must say so alone, because the broker may run without that front end.
pub fn is_queue(topic: &Topic) -> bool {
    topic.table.keys().any(|key| key.starts_with("sqs."))
}

/// Begins the name of a user that is not stored. No stored name has a colon.
const EXTERNAL: &str = "external:";

/// Returns a user that the authenticator of a custom broker has let in. It has no rights yet.
pub fn external_user(name: &str) -> User {
    User::new(UserName(format!("{EXTERNAL}{name}").into()), PasswordHash::new(""), 0)
}

/// Returns true if this is the name of an [`external_user`]. Such a user owns topics although it has no record.
pub fn is_external(name: &str) -> bool {
    name.starts_with(EXTERNAL)
}
