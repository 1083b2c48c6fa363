//! A member of a classic group, with its timers and the request in which it waits.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::{sync::oneshot, time::Instant};

use super::{JoinRefusal, Joined, Synced};
use crate::{budget::Charge, groups::member::Client};

/// The answer to a request that may have to wait for other members. It fails if the group is dropped.
pub(in crate::groups) type Answer<T, E> = oneshot::Receiver<Result<T, E>>;

/// Returns an answer that is ready.
pub(super) fn ready<T, E>(outcome: Result<T, E>) -> Answer<T, E> {
    let (sender, answer) = oneshot::channel();
    _ = sender.send(outcome);
    answer
}

/// A way to assign that a member offers, with what the leader needs to know for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::groups) struct Protocol {
    pub(in crate::groups) name: String,
    pub(in crate::groups) metadata: Bytes,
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
    pub(in crate::groups) topics: BTreeSet<String>,
    /// What the leader has assigned in this generation.
    pub(in crate::groups) assignment: Bytes,
    /// In the order of its preference.
    pub(super) protocols: Vec<Protocol>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    /// When its session last began.
    pub(super) heard_at: Instant,
    /// It is removed unless it syncs by this time, even if it sends heartbeats.
    pub(super) sync_by: Option<Instant>,
    pub(super) waiting: Waiting,
    /// About how many bytes it takes without its assignment.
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
