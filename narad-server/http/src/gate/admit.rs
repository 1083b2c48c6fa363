//! Finds the caller of a request. With security on, refuses callers without a valid password or API token.
//!
//! This happens before the body is read, so that the bodies of refused requests take no memory.

use std::time::Duration;

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header},
    response::{IntoResponse, Response},
};
use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;
use hyper::body::Body;
use narad_broker::{
    Session,
    security::{Access, Caller},
};
use narad_core::units::secret::Secret;
use tokio::time::timeout;

use super::body;
use crate::{ApiError, App, METRICS, OPENAPI, handlers::console};

/// The route that needs no login, and tells more with one.
const READY: &str = "/readyz";
/// How long that route waits for a login.
const OPTIONAL_LOGIN: Duration = Duration::from_secs(5);
const CHALLENGE: HeaderValue = HeaderValue::from_static("Basic realm=\"narad\"");
/// The challenge for a request with a wrong token.
const TOKEN_CHALLENGE: HeaderValue =
    HeaderValue::from_static("Bearer realm=\"narad\", error=\"invalid_token\"");
/// The header that the console sends with each request.
const CONSOLE: HeaderName = HeaderName::from_static("narad-console");
/// The challenge for the console. Browsers do not know this scheme, so they do not ask for a password themselves.
const SILENT_CHALLENGE: HeaderValue = HeaderValue::from_static("Console realm=\"narad\"");
/// Takes Base64 with and without padding, because clients send both.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// What a request shows to log in.
#[derive(Debug, PartialEq, Eq)]
enum Credentials {
    Password { user: String, password: Secret },
    Token(Secret),
}

/// Returns the caller of the request, or the answer that refuses it.
pub(super) async fn log_in<B: Body<Data = Bytes> + Unpin>(
    app: &App,
    access: Access,
    route: Option<&str>,
    request: &mut Request<B>,
) -> Result<Caller, Response> {
    if access == Access::Users && route == Some(READY) {
        // A health check must not fail for its login, and one without a login must not be logged as refused.
        let Some(shown) = credentials(request.headers()) else { return Ok(Caller::anybody()) };
        let login = Box::pin(timeout(OPTIONAL_LOGIN, caller(app, Some(shown))));
        return Ok(login.await.ok().and_then(Result::ok).unwrap_or_else(Caller::anybody));
    }
    let is_free =
        route.is_some_and(is_open) || (route == Some(METRICS) && app.0.settings.metrics_unauthenticated);
    if is_free || access != Access::Users {
        return Ok(Caller::anybody());
    }
    let shown = credentials(request.headers());
    let has_token = matches!(shown, Some(Credentials::Token(_)));
    let error = match caller(app, shown).await {
        Ok(caller) => return Ok(caller),
        Err(error) => error,
    };
    let challenges = error.status == StatusCode::UNAUTHORIZED;
    let mut response = Box::pin(body::refuse(app, request, error)).await.into_response();
    if challenges {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge(has_token, request.headers()));
    }
    Err(response)
}

fn challenge(has_token: bool, headers: &HeaderMap) -> HeaderValue {
    if has_token {
        TOKEN_CHALLENGE
    } else if headers.contains_key(CONSOLE) {
        SILENT_CHALLENGE
    } else {
        CHALLENGE
    }
}

/// Returns the session with the caller's current rights. They may have changed while the body arrived, which a client
/// can draw out.
pub(super) async fn renew(app: &App, session: Session) -> Result<Session, Response> {
    match app.broker().renew(session.caller()).await {
        Ok(Some(caller)) => Ok(session.with_caller(caller)),
        Ok(None) => {
            let mut response =
                unauthorized("the user was changed while the body arrived: log in again").into_response();
            response.headers_mut().insert(header::WWW_AUTHENTICATE, SILENT_CHALLENGE);
            Err(response)
        }
        Err(error) => Err(ApiError::from(error).into_response()),
    }
}

/// Returns true for a route that needs no credentials, whatever the settings say.
pub(crate) fn is_open(route: &str) -> bool {
    matches!(route, "/healthz" | READY | OPENAPI) || console::PATHS.contains(&route)
}

async fn caller(app: &App, shown: Option<Credentials>) -> Result<Caller, ApiError> {
    let (found, refusal) = match shown {
        None => {
            // A challenge would make the client send its password in clear.
            app.broker().check_login()?;
            (None, "credentials are needed: HTTP Basic with a user and its password, or a token as Bearer")
        }
        Some(Credentials::Password { user, password }) => {
            let found = app.broker().authenticate(&user, &password).await?;
            (found, "there is no such user, or the password is wrong")
        }
        Some(Credentials::Token(token)) => {
            let found = app.broker().authenticate_token(&token).await?;
            (found, "the token is wrong, was deleted, or has expired")
        }
    };
    found.ok_or_else(|| unauthorized(refusal).refused_by("login"))
}

fn unauthorized(message: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}

/// Reads the credentials of the request. A name that is not UTF-8 matches no user. A password may be any bytes.
fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    let mut all = headers.get_all(header::AUTHORIZATION).iter();
    let text = all.next()?.to_str().ok()?;
    if all.next().is_some() {
        return None;
    }
    let (scheme, encoded) = text.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(Secret::from(encoded.trim())));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = BASE64.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|&byte| byte == b':')?;
    let (name, password) = (decoded.get(..colon)?, decoded.get(colon + 1..)?);
    let user = String::from_utf8_lossy(name).into_owned();
    Some(Credentials::Password { user, password: Secret::from(password.to_vec()) })
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn of(value: &str) -> Option<Credentials> {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        credentials(&headers)
    }

    #[test]
    fn credentials_are_a_name_and_all_that_follows_the_first_colon() {
        let basic = |text: &[u8]| format!("Basic {}", STANDARD.encode(text));
        let password = |user: &str, password: Vec<u8>| {
            Some(Credentials::Password { user: user.to_owned(), password: password.into() })
        };
        assert_eq!(of(&basic(b"u:p:q")), password("u", b"p:q".to_vec()));
        assert_eq!(of(&basic(b"u:")), password("u", Vec::new()));
        assert_eq!(of(&basic(b"u:\xff")), password("u", vec![0xff]));
        assert_eq!(of("basic   dTpwcA"), password("u", b"pp".to_vec()), "without its padding");
        assert_eq!(of("bearer narad_x.u"), Some(Credentials::Token("narad_x.u".into())));
        for none in [basic(b"nocolon"), "Digest dTpw".into(), "Basic".into(), "Basic %%%".into(), "".into()] {
            assert_eq!(of(&none), None, "{none}");
        }
    }
}
