//! The checks of a request, in their order. Every request of [`Routes`](crate::Routes) passes them, also one that takes
//! the shortcut. Add a new check here.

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

/// The query and body of a request that repeats the head of an earlier one. The body has arrived with the head, and is
/// too small to count against the memory for bodies.
pub(crate) struct Repeat {
    pub(crate) query: Query,
    pub(crate) body: Bytes,
}

/// Checks the request and its caller, and reads the body. The error is the answer that refuses the request.
///
/// With `repeat`, `request` is the kept head, which has an old query and `Content-Length`. So a check of the query or
/// the body belongs at the end.
pub(crate) async fn prepare<B>(
    app: &App,
    access: Access,
    path: Option<&str>,
    peer: Peer,
    request: &mut Request<B>,
    repeat: Option<Repeat>,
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
    let admitted = if let Some(Repeat { query, body }) = repeat {
        Admitted { query, session, body, held: Held::default() }
    } else {
        // Even an empty body can arrive late, in chunks.
        let may_change = access == Access::Users && !request.body().is_end_stream();
        let (body, held) =
            body::collect(app, path, &session, request).await.map_err(ApiError::into_response)?;
        let session = if may_change { admit::renew(app, session).await? } else { session };
        Admitted { query: Query::parse(request.uri().query().unwrap_or_default()), session, body, held }
    };
    query::check(path, request.method(), &admitted.query).map_err(ApiError::into_response)?;
    Ok(admitted)
}
