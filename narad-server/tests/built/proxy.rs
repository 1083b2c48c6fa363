//! A proxy that records requests, and treats some of them as a script says.

use std::{collections::VecDeque, io, sync::Arc, time::Instant};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use futures_util::stream;
use narad_client::Client;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// What the proxy does with a request.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// Passes it on.
    Pass,
    /// Passes it on when it is notified.
    Hold(Arc<Notify>),
    /// Answers with this status, and the broker gets nothing.
    Refuse(u16),
    /// Answers with this status and body, and the broker gets nothing.
    Page(u16, &'static str),
    /// Answers with 429 and `Retry-After` in seconds, and the broker gets nothing.
    Limit(u64),
    /// Answers with 503 and `Retry-After` in seconds, and the broker gets nothing.
    Away(u64),
    /// Passes it on, and breaks the connection instead of answering.
    LoseAnswer,
    /// Passes it on, and answers with this status and body instead.
    ReplaceAnswer(u16, &'static str),
}

/// A request that the proxy has answered.
#[derive(Debug, Clone)]
pub(super) struct Asked {
    pub(super) uri: String,
    pub(super) body: String,
    pub(super) arrived: Instant,
}

#[derive(Default)]
struct Inner {
    broker: String,
    scripts: Vec<(&'static str, VecDeque<Step>)>,
    asked: Vec<Asked>,
}

#[derive(Clone)]
pub(super) struct Proxy {
    inner: Arc<Mutex<Inner>>,
    http: reqwest::Client,
    pub(super) url: String,
}

impl Proxy {
    pub(super) async fn start(broker: String) -> Self {
        Self::start_with(broker, test_support::clean_env::client()).await
    }

    /// Starts a proxy that asks the broker with `http`. It answers 504 if that times out.
    pub(super) async fn start_with(broker: String, http: reqwest::Client) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            inner: Arc::new(Mutex::new(Inner { broker, ..Inner::default() })),
            http,
            url: format!("http://{}", listener.local_addr().unwrap()),
        };
        let app = Router::new().fallback(answer).layer(DefaultBodyLimit::disable()).with_state(proxy.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });
        proxy
    }

    pub(super) fn client(&self) -> Client {
        Client::new(&self.url).unwrap()
    }

    /// Takes one step for each of the next requests whose URL contains `part`.
    pub(super) fn script(&self, part: &'static str, steps: impl IntoIterator<Item = Step>) {
        self.inner.lock().scripts.push((part, steps.into_iter().collect()));
    }

    /// Forgets the scripts, and passes all further requests on to `broker`.
    pub(super) fn pass_all_to(&self, broker: String) {
        let mut inner = self.inner.lock();
        inner.broker = broker;
        inner.scripts.clear();
    }

    /// Returns the answered requests whose URL contains `part`.
    pub(super) fn asked(&self, part: &str) -> Vec<Asked> {
        self.inner.lock().asked.iter().filter(|asked| asked.uri.contains(part)).cloned().collect()
    }
}

async fn answer(
    State(proxy): State<Proxy>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let text = String::from_utf8_lossy(&body).into_owned();
    let asked = Asked { uri: uri.to_string(), body: text, arrived: Instant::now() };
    let (url, step) = {
        let mut inner = proxy.inner.lock();
        let mut scripts = inner.scripts.iter_mut().filter(|(part, _)| asked.uri.contains(part));
        let step = scripts.find_map(|(_, steps)| steps.pop_front());
        (format!("{}{uri}", inner.broker), step)
    };
    let pass_on = async {
        let answer = proxy.http.request(method, url).headers(headers).body(body).send().await?;
        Ok::<_, reqwest::Error>((answer.status(), answer.bytes().await?))
    };
    let status_of = |error: reqwest::Error| {
        if error.is_timeout() { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::BAD_GATEWAY }
    };
    let pass_on = async { pass_on.await.map_err(status_of).into_response() };
    let response = match step {
        None | Some(Step::Pass) => pass_on.await,
        Some(Step::Hold(gate)) => {
            gate.notified().await;
            pass_on.await
        }
        Some(Step::Refuse(status)) => StatusCode::from_u16(status).unwrap().into_response(),
        Some(Step::Page(status, page)) => (StatusCode::from_u16(status).unwrap(), page).into_response(),
        Some(Step::Limit(seconds)) => {
            (StatusCode::TOO_MANY_REQUESTS, [("retry-after", seconds.to_string())]).into_response()
        }
        Some(Step::Away(seconds)) => {
            (StatusCode::SERVICE_UNAVAILABLE, [("retry-after", seconds.to_string())]).into_response()
        }
        Some(Step::ReplaceAnswer(status, page)) => {
            drop(pass_on.await);
            (StatusCode::from_u16(status).unwrap(), page).into_response()
        }
        Some(Step::LoseAnswer) => {
            drop(pass_on.await);
            Body::from_stream(stream::iter([Err::<Bytes, _>(io::Error::other("cut"))])).into_response()
        }
    };
    proxy.inner.lock().asked.push(asked);
    response
}
