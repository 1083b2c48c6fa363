//! What an action knows besides its parameters.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use axum::http::request::Parts;
use narad_broker::{
    Broker, Session,
    front_end::Stop,
    series::{Kind, Labels, Metric},
};
use narad_http::{Link, Peer};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::first_receives::FirstReceives;
use crate::{
    endpoint::{Endpoints, before_queue},
    fault::{Result, missing},
    message::Sequence,
    queue::{ACCOUNT, Queue},
    signature::Signature,
};

const EXPIRED: Metric = Metric {
    name: "narad_sqs_expired_messages_total",
    kind: Kind::Counter,
    help: "Messages that a receive dropped because they were older than their MessageRetentionPeriod.",
};

/// What all requests share. None of it has to survive a restart.
pub(crate) struct State {
    pub(crate) broker: Broker,
    pub(crate) sequence: Sequence,
    pub(crate) first_receives: FirstReceives,
    pub(super) expired: Arc<AtomicU64>,
    pub(crate) stop: Stop,
    /// The move tasks that this process runs.
    pub(super) moves: Mutex<JoinSet<()>>,
}

impl State {
    pub(crate) fn new(broker: Broker, stop: Stop) -> Self {
        let expired = Arc::<AtomicU64>::default();
        let count = Arc::clone(&expired);
        broker.add_series(move |out| out.add(EXPIRED, &Labels::none(), count.load(Ordering::Relaxed)));
        let (sequence, first_receives, moves) = Default::default();
        Self { broker, sequence, first_receives, expired, stop, moves }
    }

    /// Waits until the move tasks have noticed the shutdown.
    pub(crate) async fn finish(&self) {
        let mut moves = std::mem::take(&mut *self.moves.lock());
        while moves.join_next().await.is_some() {}
    }
}

/// One request.
pub(crate) struct Context<'a> {
    pub(crate) state: &'a State,
    pub(crate) session: Session,
    pub(crate) request: &'a Parts,
    pub(crate) link: Link,
    pub(crate) peer: Peer,
    pub(crate) endpoints: &'a Endpoints,
}

impl Context<'_> {
    /// Returns the ARN of a queue, with the region of the request's signature.
    pub(crate) fn arn(&self, queue: &str) -> String {
        let region = Signature::of(self.request).map(|signature| signature.region);
        format!("arn:aws:sqs:{}:{ACCOUNT}:{queue}", region.as_deref().unwrap_or("us-east-1"))
    }

    pub(super) fn url(&self, queue: &str) -> String {
        self.endpoints.url(self.request, self.peer.0, queue)
    }

    /// Returns true if the request was sent to the URL of a queue.
    pub(super) fn is_at_a_queue(&self) -> bool {
        before_queue(self.request.uri.path()).is_some()
    }

    /// Returns the queue that `url` names, or else the path of the request. Only the name counts.
    pub(super) async fn queue(&self, url: Option<&str>) -> Result<Queue> {
        let url = url.filter(|url| !url.is_empty()).unwrap_or(self.request.uri.path());
        let name = url.rsplit(['/', ':']).find(|part| !part.is_empty());
        self.queue_named(name.ok_or_else(|| missing("QueueUrl"))?).await
    }

    pub(crate) async fn queue_named(&self, name: &str) -> Result<Queue> {
        Ok(Queue { topic: self.session.shared_topic(name).await? })
    }
}
