//! An in-memory stand-in for an object store. It supports only the S3 requests that a broker sends.
#![allow(unreachable_pub, reason = "the tests of the broker use it too")]

use std::{collections::BTreeMap, io, sync::Arc};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Query, State},
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use parking_lot::Mutex;
use tokio::net::TcpListener;

type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// Starts a store. Returns the environment variables that point a broker to it.
pub async fn start() -> io::Result<BTreeMap<String, String>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let app = Router::new().fallback(answer).layer(DefaultBodyLimit::disable());
    let serving = axum::serve(listener, app.with_state(Objects::default()));
    tokio::spawn(async move { serving.await });
    let variables = [
        ("AWS_ENDPOINT_URL", &*url),
        ("AWS_ACCESS_KEY_ID", "any"),
        ("AWS_SECRET_ACCESS_KEY", "any"),
        // Otherwise, the broker uses bulk deletes, which this store does not support.
        ("AWS_DISABLE_BULK_DELETE", "true"),
    ];
    Ok(variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
}

async fn answer(
    State(objects): State<Objects>,
    Query(query): Query<BTreeMap<String, String>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    content: Bytes,
) -> Response {
    let mut objects = objects.lock();
    // The path is /BUCKET/NAME, or /BUCKET for a list.
    let name = uri.path().splitn(3, '/').nth(2).unwrap_or_default();
    match (method, query.get("prefix")) {
        // The safety of the broker rests on this condition.
        (Method::PUT, _) if headers.contains_key(header::IF_NONE_MATCH) && objects.contains_key(name) => {
            StatusCode::PRECONDITION_FAILED.into_response()
        }
        (Method::PUT, _) => {
            objects.insert(name.to_owned(), content);
            [(header::ETAG, "\"\"")].into_response()
        }
        (Method::DELETE, _) => {
            objects.remove(name);
            StatusCode::NO_CONTENT.into_response()
        }
        (_, Some(prefix)) => {
            let found = objects.iter().filter(|(name, _)| name.starts_with(prefix));
            let entry = |(name, content): (&String, &Bytes)| {
                let (size, date) = (content.len(), "2026-01-01T00:00:00Z");
                format!(
                    "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{date}</LastModified></Contents>"
                )
            };
            format!("<List>{}</List>", found.map(entry).collect::<String>()).into_response()
        }
        _ => match (objects.get(name), range(&headers)) {
            (None, _) => StatusCode::NOT_FOUND.into_response(),
            (Some(content), None) => content.clone().into_response(),
            (Some(content), Some((first, last))) => {
                let place = [(header::CONTENT_RANGE, format!("bytes {first}-{last}/{}", content.len()))];
                (StatusCode::PARTIAL_CONTENT, place, content.slice(first..=last)).into_response()
            }
        },
    }
}

/// Returns the first and the last byte that a request asks for, if it does not want the whole object.
fn range(headers: &HeaderMap) -> Option<(usize, usize)> {
    let (first, last) = headers.get(header::RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}
