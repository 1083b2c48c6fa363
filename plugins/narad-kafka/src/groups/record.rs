//! What is stored of a member (KA-55). A group that changes its protocol passes its members on in the same form.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{classic::Protocol, consumer::Assignor, member::Client};

/// The longest text of a record. With its key it fits into an entry of the roster.
pub(super) const MAX_RECORD_BYTES: usize = 60 << 10;

/// The key of each member that is stored, with its record if that has changed.
pub(super) type Records = Vec<(String, Option<Record>)>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) client: Client,
    /// Its generation, or its member epoch.
    pub(super) epoch: i32,
    pub(super) session_ms: u64,
    pub(super) rebalance_ms: u64,
    /// `None` for a member of KIP-848.
    pub(super) protocol_type: Option<String>,
    pub(super) protocols: Vec<Protocol>,
    /// The topics that it has named.
    pub(super) topics: BTreeSet<String>,
    pub(super) place: Place,
    /// Not stored: a new coordinator gives each member a whole session.
    #[serde(skip)]
    pub(super) heard_at: Option<Instant>,
}

/// What a member may be reading.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Place {
    /// It may be reading anything. Its group gives out no partition until it has joined again, or is removed.
    Unknown,
    Classic {
        #[serde(with = "in_base64")]
        assignment: Bytes,
        is_leader: bool,
        /// The number of members in its generation. `None` during a rebalance.
        group_size: Option<usize>,
    },
    Consumer {
        regex: String,
        rack_id: Option<String>,
        assignor: Option<Assignor>,
        sent_epoch: i32,
        assigned: HeldByTopic,
        revoked: HeldByTopic,
    },
}

/// The partitions of each topic id, each with the epoch in which the member got it.
pub(super) type HeldByTopic = BTreeMap<String, Vec<(i32, i32)>>;

/// Returns the key of a member. A static one keeps its key, so one change replaces its predecessor.
pub(super) fn key_of(id: &str, instance_id: Option<&str>) -> String {
    instance_id.map_or_else(|| format!("member {id}"), |instance_id| format!("instance {instance_id}"))
}

pub(super) fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

impl Record {
    /// Returns its text. If that would be longer than `room`, it says only who the member is.
    pub(super) fn encode(mut self, room: usize) -> String {
        let room = room.min(MAX_RECORD_BYTES);
        let metadata: usize = self.protocols.iter().map(|protocol| protocol.metadata.len()).sum();
        if metadata < room
            && let Some(whole) = serde_json::to_string(&self).ok().filter(|whole| whole.len() <= room)
        {
            return whole;
        }
        self.client.id.clear();
        self.protocols.clear();
        self.topics.clear();
        self.place = Place::Unknown;
        // It has no map with keys other than texts, so this cannot fail.
        serde_json::to_string(&self).unwrap_or_default()
    }

    pub(super) fn decode(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str(text)
    }
}

/// Stores bytes as text.
pub(super) mod in_base64 {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(in crate::groups) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(bytes))
    }

    pub(in crate::groups) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Bytes, D::Error> {
        STANDARD.decode(String::deserialize(from)?).map(Bytes::from).map_err(D::Error::custom)
    }
}
