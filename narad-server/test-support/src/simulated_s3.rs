//! Serves a simulated bucket on loopback, with as much of the protocol of S3 as the broker uses. So the built broker can
//! meet latency, limits and refusals, and its requests can be counted.

use std::{collections::BTreeMap, process::Command, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Query, State},
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
    serve::ListenerExt,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use narad_bucket::testkit::{Faults, Limits, SimBucket};
use object_store::{Error, GetOptions, ObjectMeta, ObjectStore, PutMode, path::Path};
use parking_lot::Mutex;
use tokio::net::TcpListener;

/// The URL of a folder in the bucket.
pub const URL: &str = "s3://test/narad";
const PAGE: usize = 1000;

/// A running store. It ends with the runtime.
#[derive(Clone)]
pub struct SimulatedS3 {
    pub bucket: SimBucket,
    port: u16,
    /// The status and the error code with which every request is answered.
    refusal: Arc<Mutex<Option<(u16, &'static str)>>>,
}

impl SimulatedS3 {
    /// Starts a store with the limits of a cloud.
    pub async fn start(latency: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (bucket, port) = (SimBucket::new(0, Faults::default()), listener.local_addr().unwrap().port());
        let store = Self { bucket, port, refusal: Arc::default() };
        store.set_latency(latency);
        let app = Router::new().fallback(answer).layer(DefaultBodyLimit::disable()).with_state(store.clone());
        let listener = listener.tap_io(|stream| stream.set_nodelay(true).unwrap());
        tokio::spawn(async move { axum::serve(listener, app).await });
        store
    }

    pub fn set_latency(&self, latency: Duration) {
        self.bucket.set_limits(Limits::of_a_cloud(latency));
    }

    pub fn refuse(&self, refusal: Option<(u16, &'static str)>) {
        *self.refusal.lock() = refusal;
    }

    /// Makes a command use the store.
    pub fn give_to<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("AWS_ACCESS_KEY_ID", "test")
            .env("AWS_SECRET_ACCESS_KEY", "not-a-secret")
            .env("AWS_REGION", "us-east-1")
            .env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port))
    }
}

fn refused(status: u16, code: &str) -> Response {
    (StatusCode::from_u16(status).unwrap(), format!("<Error><Code>{code}</Code></Error>")).into_response()
}

async fn answer(
    State(store): State<SimulatedS3>,
    Query(query): Query<BTreeMap<String, String>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    content: Bytes,
) -> Response {
    if let Some((status, code)) = *store.refusal.lock() {
        return refused(status, code);
    }
    // The path is /BUCKET/NAME, or /BUCKET for a listing and a delete.
    let name = Path::from_url_path(uri.path().splitn(3, '/').nth(2).unwrap_or_default()).unwrap();
    let answered = match method {
        Method::PUT => {
            let is_new = headers.contains_key(header::IF_NONE_MATCH);
            let mode = if is_new { PutMode::Create } else { PutMode::Overwrite };
            let put = store.bucket.put_opts(&name, content.into(), mode.into()).await;
            put.map(|_| [(header::ETAG, "\"\"")].into_response())
        }
        Method::POST => delete(&store.bucket, &String::from_utf8_lossy(&content)).await,
        _ if query.contains_key("prefix") => list(&store.bucket, &query).await,
        _ => get(&store.bucket, &name, &headers).await,
    };
    answered.unwrap_or_else(|error| match error {
        Error::NotFound { .. } => refused(404, "NoSuchKey"),
        Error::AlreadyExists { .. } => refused(412, "PreconditionFailed"),
        error if error.to_string().contains("403") => refused(403, "AccessDenied"),
        _ => refused(503, "SlowDown"),
    })
}

async fn get(bucket: &SimBucket, name: &Path, headers: &HeaderMap) -> Result<Response, Error> {
    let range = headers.get(header::RANGE).map(|range| {
        let (first, last) = range.to_str().unwrap().trim_start_matches("bytes=").split_once('-').unwrap();
        first.parse::<u64>().unwrap()..last.parse::<u64>().unwrap() + 1
    });
    let found = bucket.get_opts(name, GetOptions::new().with_range(range.clone())).await?;
    let place =
        format!("bytes {}-{}/{}", found.range.start, found.range.end.saturating_sub(1), found.meta.size);
    let content = found.bytes().await?;
    Ok(match range {
        Some(_) => (StatusCode::PARTIAL_CONTENT, [(header::CONTENT_RANGE, place)], content).into_response(),
        None => content.into_response(),
    })
}

async fn list(bucket: &SimBucket, query: &BTreeMap<String, String>) -> Result<Response, Error> {
    let path = |name: &str| query.get(name).map(|text| Path::parse(text).unwrap());
    let after = path("continuation-token").or(path("start-after")).unwrap_or_default();
    let page: Vec<_> =
        bucket.list_with_offset(path("prefix").as_ref(), &after).take(PAGE).try_collect().await?;
    let object = |ObjectMeta { location, size, .. }: &ObjectMeta| {
        let date = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
        format!("<Contents><Key>{location}</Key><Size>{size}</Size>{date}</Contents>")
    };
    let next = page
        .get(PAGE - 1)
        .map(|last| format!("<NextContinuationToken>{}</NextContinuationToken>", last.location));
    let objects: String = page.iter().map(object).chain(next).collect();
    Ok(format!("<ListBucketResult>{objects}</ListBucketResult>").into_response())
}

async fn delete(bucket: &SimBucket, request: &str) -> Result<Response, Error> {
    let names =
        request.split("<Key>").skip(1).map(|rest| Ok(Path::parse(rest.split_once("</Key>").unwrap().0)?));
    let deleted = bucket.delete_stream(stream::iter(names.collect::<Vec<_>>()).boxed());
    let deleted: String =
        deleted.map_ok(|name| format!("<Deleted><Key>{name}</Key></Deleted>")).try_collect().await?;
    Ok(format!("<DeleteResult>{deleted}</DeleteResult>").into_response())
}
