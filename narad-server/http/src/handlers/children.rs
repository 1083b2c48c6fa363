//! `/v1/topics/{parent}/children`: attach, list, detach.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{MAX_DELAY_MS, Session};
use narad_meta::UpTo;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::topics::TopicObject;
use crate::{
    ApiError,
    requests::params::{NamePath, PairPath, json_body},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AttachBody {
    child: String,
    delay_ms: Option<UpTo<MAX_DELAY_MS>>,
}

pub(crate) async fn attach(
    Extension(session): Extension<Session>,
    NamePath(parent): NamePath,
    body: Bytes,
) -> Result<Response, ApiError> {
    let parent = session.own_topic(&parent).await?;
    let body: AttachBody = json_body(&body)?;
    let child = session.own_topic(&body.child).await?;
    let parent = session.attach(&parent, &child, body.delay_ms.map_or(0, u64::from)).await?;
    Ok(Json(TopicObject::new(&parent)).into_response())
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Children")]
pub(crate) struct ChildList<'a> {
    parent: &'a str,
    parent_id: String,
    children: Vec<ChildObject<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Child")]
struct ChildObject<'a> {
    name: &'a str,
    delay_ms: u64,
    lag_messages: u64,
    lag_complete: bool,
    /// Present, as false, if `lag_messages` is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_exact: Option<bool>,
}

pub(crate) async fn list(
    Extension(session): Extension<Session>,
    NamePath(parent): NamePath,
) -> Result<Response, ApiError> {
    let (parent, children) = session.children(&parent).await?;
    let children = children.iter().map(|child| ChildObject {
        name: &child.name,
        delay_ms: child.delay_ms,
        lag_messages: child.lag.messages,
        lag_complete: child.lag.complete,
        lag_exact: super::groups::exact_field(!child.lag.is_upper_bound),
    });
    let (name, parent_id) = (&*parent.name, parent.id.to_string());
    Ok(Json(ChildList { parent: name, parent_id, children: children.collect() }).into_response())
}

pub(crate) async fn detach(
    Extension(session): Extension<Session>,
    PairPath(parent, child): PairPath,
) -> Result<StatusCode, ApiError> {
    session.detach(&parent, &child).await?;
    Ok(StatusCode::NO_CONTENT)
}
