//! A member of a classic group, with its timers and the request in which it waits.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, time::Instant};

use super::{JoinRefusal, Joined, Synced};
use crate::{
    budget::{Charge, size_of_texts},
    groups::{member::Client, record::in_base64},
};

/// The answer to a request that may have to wait for other members. It fails if the group is dropped.
pub(in crate::groups) type Answer<T, E> = oneshot::Receiver<Result<T, E>>;

/// Returns an answer that is ready.
pub(in crate::groups) fn ready<T, E>(outcome: Result<T, E>) -> Answer<T, E> {
    let (sender, answer) = oneshot::channel();
    _ = sender.send(outcome);
    answer
}

/// A way to assign that a member offers, with what the leader needs to know for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::groups) struct Protocol {
    pub(in crate::groups) name: String,
    #[serde(with = "in_base64")]
    pub(in crate::groups) metadata: Bytes,
}

/// Returns true if a member with `protocols` may offer `name`. One that was restored without them rules nothing out.
pub(in crate::groups) fn offers(protocols: &[Protocol], name: &str) -> bool {
    protocols.is_empty() || protocols.iter().any(|one| one.name == name)
}

/// Returns about how many bytes `protocols` take.
pub(in crate::groups) fn size_of_protocols(protocols: &[Protocol]) -> usize {
    let metadata: usize = protocols.iter().map(|one| size_of::<Protocol>() + one.metadata.len()).sum();
    metadata + size_of_texts(protocols.iter().map(|one| &one.name))
}

/// Returns about how many bytes the texts and lists of a member take, without its assignment.
pub(super) fn size_of_member<'a>(
    texts: impl Iterator<Item = &'a String>,
    client: &'a Client,
    protocols: &[Protocol],
) -> usize {
    size_of_texts(texts.chain([&client.id, &client.host])) + size_of_protocols(protocols)
}

/// The request in which a member waits.
#[derive(Debug, Default)]
pub(super) enum Waiting {
    #[default]
    No,
    Join(oneshot::Sender<Result<Joined, JoinRefusal>>),
    Sync(oneshot::Sender<Result<Synced, ResponseError>>),
}

#[derive(Debug)]
pub(in crate::groups) struct Member {
    pub(in crate::groups) instance_id: Option<String>,
    pub(in crate::groups) client: Client,
    /// The topics that its metadata name. Empty unless it is a consumer.
    pub(in crate::groups) topics: Arc<BTreeSet<String>>,
    /// What the leader has assigned in this generation.
    pub(in crate::groups) assignment: Bytes,
    /// In the order of its preference. Empty if its record had no room for them.
    pub(super) protocols: Vec<Protocol>,
    /// The last generation that it was given. That of the group, except in the first rebalance of a restored group.
    pub(super) generation: i32,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    /// When its session last began.
    pub(super) heard_at: Instant,
    /// It is removed unless it syncs by this time, even if it sends heartbeats.
    pub(super) sync_by: Option<Instant>,
    pub(super) waiting: Waiting,
    /// True once a leader has given it an assignment.
    pub(super) was_assigned: bool,
    /// False if it has got an id or an assignment since its record was taken.
    pub(super) is_stored: bool,
    /// About how many bytes its texts and lists take, without its assignment.
    pub(super) size: usize,
    /// Covers `size` and the assignment.
    pub(super) charge: Charge,
}

impl Member {
    /// Returns its metadata for a protocol, if it offers that.
    pub(in crate::groups) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|one| one.name == protocol).map(|one| &one.metadata)
    }

    pub(super) fn has_joined(&self) -> bool {
        matches!(self.waiting, Waiting::Join(_))
    }

    /// Returns when it is removed. A member that waits cannot send heartbeats, so it does not expire.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let session_end = self.heard_at + self.session_timeout;
        matches!(self.waiting, Waiting::No)
            .then(|| self.sync_by.map_or(session_end, |by| by.min(session_end)))
    }

    /// Ends its wait, and returns that. Its session runs again from now on.
    pub(super) fn end_wait(&mut self, now: Instant) -> Waiting {
        if !matches!(self.waiting, Waiting::No) {
            self.heard_at = now;
        }
        std::mem::take(&mut self.waiting)
    }

    /// Answers the request in which it waits with an error.
    pub(super) fn refuse(&mut self, now: Instant, error: ResponseError) {
        match self.end_wait(now) {
            Waiting::No => {}
            Waiting::Join(answer) => _ = answer.send(Err(JoinRefusal::Error(error))),
            Waiting::Sync(answer) => _ = answer.send(Err(error)),
        }
    }
}
