//! `/v1/users` and `/v1/me`: create, list, describe, change, delete. The broker decides which callers may do that.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{NewUser, Session};
use narad_core::units::secret::Secret;
use narad_meta::{GivenUserLimits, Grant, User, UserLimits};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{NamePath, json_body},
};

/// A user, as clients see it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "User")]
pub(crate) struct UserObject<'a> {
    username: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    root: bool,
    #[serde(skip_serializing_if = "<[Grant]>::is_empty")]
    grants: &'a [Grant],
    /// Absent if the user has no limits.
    #[serde(skip_serializing_if = "UserLimits::is_empty")]
    limits: UserLimits,
    created_at_ms: i64,
    updated_at_ms: i64,
}

impl<'a> UserObject<'a> {
    fn new(user: &'a User) -> Self {
        Self {
            username: &user.name,
            root: user.root,
            grants: &user.grants,
            limits: user.limits,
            created_at_ms: user.created_at_ms,
            updated_at_ms: user.updated_at_ms,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateBody {
    #[schemars(regex(pattern = "^[A-Za-z0-9._-]{1,64}$"), extend("not" = {"enum": [".", ".."]}))]
    username: String,
    /// 1 to 72 bytes.
    #[schemars(with = "String", length(min = 1, max = 72))]
    password: Secret,
    grants: Option<Vec<Grant>>,
    limits: Option<GivenUserLimits>,
}

pub(crate) async fn create(
    Extension(session): Extension<Session>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let body: CreateBody = json_body(&body)?;
    let new = NewUser {
        name: body.username,
        password: body.password,
        grants: body.grants.unwrap_or_default(),
        limits: body.limits.unwrap_or_default(),
    };
    let user = session.create_user(new).await?;
    Ok((StatusCode::CREATED, Json(UserObject::new(&user))).into_response())
}

pub(crate) async fn list(Extension(session): Extension<Session>) -> Result<Response, ApiError> {
    let users = session.users().await?;
    Ok(Json(users.iter().map(UserObject::new).collect::<Vec<_>>()).into_response())
}

pub(crate) async fn describe(
    Extension(session): Extension<Session>,
    NamePath(name): NamePath,
) -> Result<Response, ApiError> {
    Ok(Json(UserObject::new(&session.user(&name).await?)).into_response())
}

/// The caller of a request.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Me<'a> {
    /// Absent while security is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    username: Option<&'a str>,
    /// True if the caller may do everything, whatever its grants are.
    admin: bool,
    /// True for the first user, and while security is off. Only root can grant `admin`.
    root: bool,
    /// True if the caller has logged in with a token.
    token: bool,
    grants: &'a [Grant],
}

pub(crate) async fn me(Extension(session): Extension<Session>) -> Response {
    let caller = session.caller();
    let me = Me {
        username: caller.name().map(|name| &**name),
        admin: caller.is_admin(),
        root: caller.is_root(),
        token: caller.has_token(),
        grants: caller.granted(),
    };
    Json(me).into_response()
}

pub(crate) async fn delete(
    Extension(session): Extension<Session>,
    NamePath(name): NamePath,
) -> Result<StatusCode, ApiError> {
    session.delete_user(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrantsBody {
    grants: Vec<Grant>,
    /// The grants that you have read and edited. The request is refused if the user has others by now.
    base_grants: Option<Vec<Grant>>,
}

pub(crate) async fn set_grants(
    Extension(session): Extension<Session>,
    NamePath(name): NamePath,
    body: Bytes,
) -> Result<Response, ApiError> {
    let body: GrantsBody = json_body(&body)?;
    let user = session.replace_grants(&name, body.base_grants, body.grants).await?;
    Ok(Json(UserObject::new(&user)).into_response())
}

pub(crate) async fn set_limits(
    Extension(session): Extension<Session>,
    NamePath(name): NamePath,
    body: Bytes,
) -> Result<Response, ApiError> {
    let limits: GivenUserLimits = json_body(&body)?;
    let user = session.set_limits(&name, limits).await?;
    Ok(Json(UserObject::new(&user)).into_response())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PasswordBody {
    /// 1 to 72 bytes.
    #[schemars(with = "String", length(min = 1, max = 72))]
    new_password: Secret,
    #[schemars(with = "Option<String>")]
    #[serde(default)]
    current_password: Option<Secret>,
    /// True to make keys for a login by SCRAM in any case. An admin needs it on a broker without `NARAD_ACCESS_KEY_SECRET`.
    scram: Option<bool>,
}

pub(crate) async fn set_password(
    Extension(session): Extension<Session>,
    NamePath(name): NamePath,
    body: Bytes,
) -> Result<StatusCode, ApiError> {
    let body: PasswordBody = json_body(&body)?;
    if body.scram == Some(true) {
        session.set_password_with_scram(&name, body.new_password, body.current_password).await?;
    } else {
        session.set_password(&name, body.new_password, body.current_password).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
