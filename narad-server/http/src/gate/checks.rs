//! The checks of a request, in their order. Every request of [`Routes`](crate::Routes) passes them. Add a new check here.

use axum::{
    http::Request,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{
    Session,
    front_end::Held,
    security::{Access, Caller},
};

use super::{admit, body, guard, head, query};
use crate::{ApiError, App, Peer, error::logged, requests::params::Query};

/// A request that passed the checks: its parameters, the session of its caller, and its whole body.
pub(crate) struct Admitted {
    pub(crate) query: Query,
    pub(crate) session: Session,
    pub(crate) body: Bytes,
    /// The memory of the body. It is held until the request is answered.
    pub(crate) held: Held,
}

/// Checks the request and its caller, and reads the body. The error is the answer that refuses the request.
pub(crate) async fn prepare<B>(
    app: &App,
    access: Access,
    path: Option<&str>,
    peer: Peer,
    request: &mut Request<B>,
) -> Result<Admitted, Response>
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
{
    let stranger = || app.broker().session(Caller::anybody()).at(peer.0);
    head::check(app, request).map_err(|error| logged(error, &stranger()))?;
    if let Err(error) = guard::check(request, path, access == Access::Loopback) {
        let error = Box::pin(body::refuse(app, request, error.refused_by("origin"))).await;
        return Err(logged(error, &stranger()));
    }
    let caller =
        admit::log_in(app, access, path, request).await.map_err(|refusal| logged(refusal, &stranger()))?;
    let session = app.broker().session(caller).at(peer.0);
    // Even an empty body can arrive late, in chunks.
    let may_change = access == Access::Users && !request.body().is_end_stream();
    let (body, held) =
        body::collect(app, path, &session, request).await.map_err(|error| logged(error, &session))?;
    let session = if may_change { admit::renew(app, session).await? } else { session };
    let query = Query::parse(request.uri().query().unwrap_or_default());
    query::check(path, request.method(), &query).map_err(ApiError::into_response)?;
    Ok(Admitted { query, session, body, held })
}
