//! `/v1/apply`: makes the topics, groups and queues that a TOML file declares.

use axum::{Extension, Json};
use bytes::Bytes;
use narad_broker::{
    Session,
    internal::{self, Applied, Declarations},
};

use crate::{ApiError, requests::params::Query};

pub(crate) async fn apply(
    Extension(session): Extension<Session>,
    query: Query,
    body: Bytes,
) -> Result<Json<Applied>, ApiError> {
    let is_dry_run = query.is_true("dry_run")?;
    let file = Declarations::parse(&body)?;
    Ok(Json(internal::apply(&session, &file, is_dry_run).await?))
}
