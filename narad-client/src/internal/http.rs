//! Sends requests over HTTP and HTTPS. Connects directly and ignores proxy environment variables.

use std::{
    collections::BTreeMap,
    error::Error,
    fmt::Display,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    HeaderMap, Method, StatusCode,
    body::Incoming,
    client::conn::http1::SendRequest,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT},
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::TokioExecutor,
};
use narad_tls::innermost;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use serde::{Serialize, de::IgnoredAny};
use tokio::time::timeout;
use url::{Position, Url};

use super::{Client, ClientError, Secret, api::refusal};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMED_OUT: &str = "timed out";

pub(super) type Connector = HttpsConnector<HttpConnector>;
pub(super) type Connections = legacy::Client<Connector, Full<Bytes>>;

/// Creates what opens connections.
pub(super) fn connector(tls: ClientConfig) -> Connector {
    let mut tcp = HttpConnector::new();
    // Nagle's algorithm would delay small requests.
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().wrap_connector(tcp)
}

/// Creates a pool of connections.
pub(super) fn connections(connector: Connector) -> Connections {
    legacy::Client::builder(TokioExecutor::new()).build(connector)
}

/// How the broker answers a request that has succeeded. Any other success comes from something else, such as a proxy
/// that shows a page.
#[derive(Debug, Clone, Copy)]
pub(super) enum Success {
    /// This status, with a body.
    Body(StatusCode),
    /// This status, without a body.
    Empty(StatusCode),
    /// A 202 with the place of a message. A broker that does not name it sends `{}` or no body.
    Stored,
    /// One of two answers.
    Either(&'static Self, &'static Self),
}

impl Success {
    pub(super) const OK: Self = Self::Body(StatusCode::OK);
    pub(super) const CREATED: Self = Self::Body(StatusCode::CREATED);
    pub(super) const ACCEPTED: Self = Self::Body(StatusCode::ACCEPTED);
    pub(super) const NO_CONTENT: Self = Self::Empty(StatusCode::NO_CONTENT);
    /// The answer to a consume.
    pub(super) const MESSAGES: Self = Self::Either(&Self::OK, &Self::NO_CONTENT);

    fn allows(self, status: StatusCode, body: &[u8]) -> bool {
        match self {
            Self::Body(expected) => status == expected && !body.is_empty(),
            Self::Empty(expected) => status == expected && body.is_empty(),
            Self::Stored => {
                let is_place =
                    |fields: BTreeMap<&str, IgnoredAny>| fields.is_empty() || fields.contains_key("offset");
                status == StatusCode::ACCEPTED
                    && (body.is_empty() || serde_json::from_slice(body).is_ok_and(is_place))
            }
            Self::Either(one, other) => one.allows(status, body) || other.allows(status, body),
        }
    }
}

/// A request that is being built. A part that is not valid is reported by [`Client::send`].
#[derive(Debug, Clone)]
pub(super) struct Request {
    method: Method,
    url: Url,
    headers: HeaderMap,
    body: Result<Bytes, String>,
    time: Duration,
    success: Success,
}

/// A complete answer to a request that has succeeded.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
    /// The path that was asked for.
    pub(super) path: String,
    /// When its head arrived.
    pub(super) began: Instant,
}

impl Request {
    /// Begins a request whose answer must begin within `time`, and must not pause for longer.
    pub(super) fn new(method: Method, url: Url, time: Duration) -> Self {
        let agent = HeaderValue::from_static(concat!("narad/", env!("CARGO_PKG_VERSION")));
        let headers = HeaderMap::from_iter([(USER_AGENT, agent)]);
        let success = if method == Method::DELETE { Success::NO_CONTENT } else { Success::OK };
        Self { method, url, headers, body: Ok(Bytes::new()), time, success }
    }

    /// Names the broker's answer, if that is not 200 with a body, or 204 to a `DELETE`.
    pub(super) fn expecting(self, success: Success) -> Self {
        Self { success, ..self }
    }

    pub(super) fn timeout(self, time: Duration) -> Self {
        Self { time, ..self }
    }

    pub(super) fn basic_auth(self, user: &str, password: &str) -> Self {
        let credentials = BASE64_STANDARD.encode(format!("{user}:{password}"));
        // Base64 is always valid in a header.
        match HeaderValue::try_from(format!("Basic {credentials}")) {
            Ok(value) => self.authorization(value),
            Err(_) => self,
        }
    }

    pub(super) fn bearer_auth(self, token: &Secret) -> Result<Self, ClientError> {
        match HeaderValue::from_bytes(&[b"Bearer ", token.expose()].concat()) {
            Ok(value) => Ok(self.authorization(value)),
            Err(_) => Err(ClientError::Request("the token has a character that no token has".to_owned())),
        }
    }

    fn authorization(mut self, mut value: HeaderValue) -> Self {
        value.set_sensitive(true);
        self.headers.insert(AUTHORIZATION, value);
        self
    }

    /// Adds parameters to the URL.
    pub(super) fn query<T: Display>(mut self, parameters: &[(&str, T)]) -> Self {
        for (name, value) in parameters {
            self.url.query_pairs_mut().append_pair(name, &value.to_string());
        }
        self
    }

    /// Adds a parameter to the URL, if it has a value.
    pub(super) fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        self.query(value.map(|value| (name, value)).as_slice())
    }

    pub(super) fn header(mut self, name: &str, value: &str) -> Self {
        match (name.parse::<HeaderName>(), HeaderValue::from_bytes(value.as_bytes())) {
            (Ok(name), Ok(value)) => drop(self.headers.append(name, value)),
            _ => self.body = Err(format!("the header {name:?} is not valid")),
        }
        self
    }

    pub(super) fn body(mut self, body: Bytes) -> Self {
        self.body = self.body.map(|_| body);
        self
    }

    pub(super) fn json(self, body: &impl Serialize) -> Self {
        let mut request = self.header(CONTENT_TYPE.as_str(), "application/json");
        let encoded = serde_json::to_vec(body).map_err(|error| error.to_string());
        request.body = request.body.and(encoded.map(Bytes::from));
        request
    }

    #[cfg(test)]
    pub(super) fn url(&self) -> &Url {
        &self.url
    }

    fn to(&self, target: &str) -> Result<hyper::Request<Full<Bytes>>, ClientError> {
        let mut request = hyper::Request::new(Full::new(self.body.clone().map_err(ClientError::Request)?));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = target.parse().map_err(|error| ClientError::Request(format!("{error}")))?;
        *request.headers_mut() = self.headers.clone();
        Ok(request)
    }
}

impl Client {
    /// Sends a request over the pool. Returns the answer if it has the status that the broker gives to such a request.
    /// The caller checks the body.
    pub(super) async fn send(&self, request: Request) -> Result<Response, ClientError> {
        let sent = self.connections.request(request.to(request.url.as_str())?);
        let answer = timeout(request.time, sent).await.map_err(|_| self.lost(TIMED_OUT))?;
        self.complete(&request, answer.map_err(|error| self.failure(&error, error.is_connect()))?).await
    }

    /// Like [`send`](Self::send), over this connection.
    pub(super) async fn send_over(
        &self,
        request: &Request,
        connection: &mut SendRequest<Full<Bytes>>,
    ) -> Result<Response, ClientError> {
        let mut message = request.to(&request.url[Position::BeforePath..Position::AfterQuery])?;
        message.headers_mut().extend(request.url.authority().parse().map(|host| (HOST, host)));
        let sent = connection.send_request(message);
        let answer = timeout(request.time, sent).await.map_err(|_| self.lost(TIMED_OUT))?;
        self.complete(request, answer.map_err(|error| self.failure(&error, false))?).await
    }

    /// Reads the whole answer, and returns it if it is the success that `request` expects.
    async fn complete(
        &self,
        request: &Request,
        answer: hyper::Response<Incoming>,
    ) -> Result<Response, ClientError> {
        let (head, body) = answer.into_parts();
        let status = head.status;
        let began = Instant::now();
        let body = self.download(body, request.time).await;
        if !status.is_success() {
            let seconds =
                head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
            // If the body is lost, the status says enough.
            return Err(refusal(status, &body.unwrap_or_default(), seconds.map(Duration::from_secs)));
        }
        let body = body?;
        let path = request.url.path().to_owned();
        if !request.success.allows(status, &body) {
            let reason = format!("a broker does not answer this with {status} and {} bytes", body.len());
            return Err(self.not_understood(path, reason));
        }
        Ok(Response { status, body, path, began })
    }

    /// Reads a whole body. Fails if nothing arrives for `silence`.
    async fn download(&self, mut body: Incoming, silence: Duration) -> Result<Bytes, ClientError> {
        let mut parts = Vec::new();
        while let Some(frame) = timeout(silence, body.frame()).await.map_err(|_| self.lost(TIMED_OUT))? {
            parts.extend(frame.map_err(|error| self.lost(innermost(&error)))?.into_data());
        }
        Ok(parts.concat().into())
    }

    fn lost(&self, reason: impl Display) -> ClientError {
        ClientError::Lost { server: self.name(), reason: reason.to_string() }
    }

    /// Classifies an error of a connection. `connecting` says that nothing was sent yet.
    pub(super) fn failure(&self, error: &(dyn Error + 'static), connecting: bool) -> ClientError {
        let cause = innermost(error);
        let server = self.name();
        let reason = cause.to_string();
        match cause.downcast_ref() {
            // rustls would show this reason in its debug form.
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => {
                ClientError::Untrusted { server, reason: other.to_string() }
            }
            Some(rustls::Error::InvalidCertificate(_)) => ClientError::Untrusted { server, reason },
            Some(rustls::Error::AlertReceived(alert)) if !may_pass(*alert) => {
                ClientError::TlsHandshake { server, reason }
            }
            _ if connecting => ClientError::Unreachable { server, reason },
            _ => ClientError::Lost { server, reason },
        }
    }
}

/// Returns true if an alert reports a fault of the server or of the connection, and does not refuse this client.
fn may_pass(alert: AlertDescription) -> bool {
    use AlertDescription::{BadRecordMac, CloseNotify, InternalError, UserCanceled};
    matches!(alert, InternalError | UserCanceled | CloseNotify | BadRecordMac)
}
