//! `/v1/apply`: makes the topics, groups and queues that a TOML file declares.

use axum::{Extension, Json, extract::State};
use bytes::Bytes;
use narad_broker::{
    Session,
    internal::{self, Applied, CheckedFile},
};

use crate::{ApiError, App, requests::params::Query};

pub(crate) async fn apply(
    State(app): State<App>,
    Extension(session): Extension<Session>,
    query: Query,
    body: Bytes,
) -> Result<Json<Applied>, ApiError> {
    let is_dry_run = query.is_true("dry_run")?;
    internal::check_may_apply(&session)?;
    let memory = &app.0.body_memory;
    let caller = session.identity();
    let checked = memory.compute(&caller, move || CheckedFile::new(&body)).await??;
    let _held = memory.reserve(checked.memory(), &caller).await?;
    let file = memory.compute(&caller, move || checked.parse()).await??;
    Ok(Json(internal::apply(&session, &file, is_dry_run).await?))
}
