//! The checks of a request, in their order. Every request of [`Routes`](crate::Routes) passes them. Add a new check here.

use axum::{
    http::Request,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{Session, front_end::Held, security::Access};

use super::{admit, body, guard, head, query};
use crate::{ApiError, App, Peer, requests::params::Query};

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
    head::check(app, request).map_err(ApiError::into_response)?;
    if let Err(error) = guard::check(request, path, access == Access::Loopback) {
        return Err(Box::pin(body::refuse(app, request, error)).await.into_response());
    }
    let caller = admit::log_in(app, access, path, request).await?;
    let session = app.broker().session(caller).at(peer.0);
    // Even an empty body can arrive late, in chunks.
    let may_change = access == Access::Users && !request.body().is_end_stream();
    let (body, held) = body::collect(app, path, &session, request).await.map_err(ApiError::into_response)?;
    let session = if may_change { admit::renew(app, session).await? } else { session };
    let query = Query::parse(request.uri().query().unwrap_or_default());
    query::check(path, request.method(), &query).map_err(ApiError::into_response)?;
    Ok(Admitted { query, session, body, held })
}
