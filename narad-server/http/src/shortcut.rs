//! Answers the produces of a connection that repeat their path and headers, without parsing those again.
//!
//! Nothing that can change is kept. Each message passes the same gate as any request, and is counted and traced as
//! usual.

use std::{fmt, pin::pin};

use axum::{
    http::Request,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http_body_util::Empty;
use narad_broker::{Headers, security::Access};

use crate::{
    App, PRODUCE, Peer,
    gate::{Admitted, Repeat, counting::Counted, prepare},
    handlers::messages,
    requests::{headers, idempotency::IDEMPOTENCY_KEY, params::Query},
};

/// The path and headers of a produce, decoded.
pub struct Shortcut {
    app: App,
    access: Access,
    /// Its query and `Content-Length` are those of the first request.
    head: Request<Empty<Bytes>>,
    topic: String,
    headers: Headers,
    trace: Headers,
}

impl Shortcut {
    /// Returns `None` if the message's headers are refused, or the request has an idempotency key.
    pub(crate) fn new(app: &App, access: Access, topic: String, head: Request<()>) -> Option<Self> {
        if head.headers().contains_key(IDEMPOTENCY_KEY) {
            return None;
        }
        let (headers, trace) = (headers::of_single(head.headers()).ok()?, headers::trace_of(head.headers()));
        Some(Self { app: app.clone(), access, head: head.map(|()| Empty::new()), topic, headers, trace })
    }

    /// Produces `body`, which must be too small to count against the memory for bodies.
    pub(crate) async fn answer(&mut self, peer: Peer, query: Query, body: Bytes) -> Response {
        let counted = Counted::new(&self.app, Some(PRODUCE), &self.head);
        let answer = pin!(async {
            let repeat = Some(Repeat { query, body });
            let Admitted { query, session, body, held: _held } =
                prepare(&self.app, self.access, Some(PRODUCE), peer, &mut self.head, repeat).await?;
            let produced = async {
                let producer = session.producer(&self.topic)?;
                messages::message(&query, self.headers.clone(), self.trace.clone(), body)?
                    .send(&producer)
                    .await
            };
            Ok(produced.await.into_response())
        });
        counted.run(answer).await
    }
}

/// Leaves out the head, which may contain credentials.
impl fmt::Debug for Shortcut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shortcut").field("topic", &self.topic).finish_non_exhaustive()
    }
}
