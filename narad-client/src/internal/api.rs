//! `Client`: sends requests to a broker. Also holds the requests for topics.

use std::time::Duration;

use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use url::Url;

use super::{
    ClientError, Secret, TlsFiles,
    http::{self, Connections, Connector, Request, Response, Success},
    model::{Children, Directories, Group, Groups, Moved, Redrive, Schemas, Topic, TopicPage},
};

/// The server's address if none is given.
pub const DEFAULT_SERVER: &str = "http://127.0.0.1:7942";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum timeout of a request, even with a shorter `--wait`. A healthy but busy broker can take this long.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Result<T> = std::result::Result<T, ClientError>;

/// What the client logs in with.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// A user and its password.
    Password(String, Secret),
    /// An API token.
    Token(Secret),
}

/// A connection pool for one server. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    pub(super) connections: Connections,
    pub(super) connector: Connector,
    server: Url,
    pub(super) credentials: Option<Credentials>,
    /// How long to wait for an answer.
    pub timeout: Duration,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("server", &self.name()).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client for the server at `address`: `HOST:PORT` or a URL. Does not connect yet.
    pub fn new(address: &str, tls: &TlsFiles) -> Result<Self> {
        let mut server = parse_server(address)?;
        let tls = tls.config(server.scheme() == "https").map_err(ClientError::Tls)?;
        let credentials = credentials_of(&mut server);
        let connector = http::connector(tls);
        let connections = http::connections(connector.clone());
        Ok(Self { connections, connector, server, credentials, timeout: ANSWER_TIMEOUT })
    }

    /// Returns the client with these credentials.
    pub fn with_credentials(self, credentials: Credentials) -> Self {
        Self { credentials: Some(credentials), ..self }
    }

    /// Returns a client with a pool of its own, whose connections close when it is dropped.
    pub fn with_own_pool(&self) -> Self {
        Self { connections: http::connections(self.connector.clone()), ..self.clone() }
    }

    /// Returns a client that gives up on an answer after the user's `--wait`, if there is one.
    pub fn within(&self, wait: Option<Duration>) -> Self {
        let timeout = wait.map_or(self.timeout, |wait| wait.clamp(SHORTEST_TIMEOUT, ANSWER_TIMEOUT));
        Self { timeout, ..self.clone() }
    }

    /// Returns how long to wait for the answer to a request that the broker may hold for `wait`.
    pub(super) fn poll_timeout(&self, wait: Duration) -> Duration {
        self.timeout.max(wait.saturating_add(SHORTEST_TIMEOUT))
    }

    /// Creates a topic with the fields of `topic`.
    pub async fn create_topic(&self, topic: &impl Serialize) -> Result<Topic> {
        let request = self.request(Method::POST, &["topics"])?.json(topic);
        self.json(request.expecting(Success::CREATED)).await
    }

    /// Returns the directories that belong to no topic.
    pub async fn directories(&self) -> Result<Directories> {
        self.json(self.request(Method::GET, &["directories"])?).await
    }

    /// Turns a directory without a topic into a topic.
    pub async fn adopt(&self, directory: &str, settings: &impl Serialize) -> Result<Topic> {
        let request = self.request(Method::POST, &["directories", directory, "adopt"])?.json(settings);
        self.json(request.expecting(Success::CREATED)).await
    }

    /// Returns all topics in name order.
    pub async fn all_topics(&self) -> Result<Vec<Topic>> {
        let (mut topics, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = self.request(Method::GET, &["topics"])?;
            let page: TopicPage =
                self.json(request.query(&[("limit", "1000"), ("page_token", page_token.as_str())])).await?;
            topics.extend(page.topics);
            // Stop if the server repeats a token, or this loop would never end.
            if page.next_page_token.is_empty() || page.next_page_token == page_token {
                return Ok(topics);
            }
            page_token = page.next_page_token;
        }
    }

    /// Returns a topic with statistics of all its partitions, or only of `partition`.
    pub async fn topic(&self, name: &str, partition: Option<u32>) -> Result<Topic> {
        self.topic_of_group(name, partition, None).await
    }

    /// Like [`topic`](Self::topic), with the positions of a consumer group.
    pub async fn topic_of_group(
        &self,
        name: &str,
        partition: Option<u32>,
        group: Option<&str>,
    ) -> Result<Topic> {
        let request = self.request(Method::GET, &["topics", name])?.optional("partition", partition);
        self.json(request.optional("group", group)).await
    }

    /// Changes the topic fields that are set in `change`.
    pub async fn edit_topic(&self, name: &str, change: &impl Serialize) -> Result<Topic> {
        let request = self.request(Method::PATCH, &["topics", name])?.json(change);
        self.json(request).await
    }

    /// Accepts the loss of the messages in partitions whose files are missing.
    pub async fn accept_loss(&self, name: &str) -> Result<Topic> {
        self.json(self.request(Method::POST, &["topics", name, "accept-loss"])?).await
    }

    /// Returns the versions of a topic's schema.
    pub async fn schemas(&self, topic: &str) -> Result<Schemas> {
        self.json(self.request(Method::GET, &["topics", topic, "schema"])?).await
    }

    /// Removes a topic's schema with all its versions.
    pub async fn remove_schema(&self, topic: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["topics", topic, "schema"])?).await.map(drop)
    }

    /// Deletes a topic with all its messages.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["topics", name])?).await.map(drop)
    }

    /// Returns the consumer groups of a topic.
    pub async fn groups(&self, topic: &str) -> Result<Groups> {
        self.json(self.request(Method::GET, &["topics", topic, "groups"])?).await
    }

    /// Deletes a consumer group with its position.
    pub async fn delete_group(&self, topic: &str, name: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["topics", topic, "groups", name])?).await.map(drop)
    }

    /// Creates a consumer group that begins at `start`. Returns false if it already exists.
    pub async fn create_group(&self, topic: &str, name: &str, start: Option<&str>) -> Result<bool> {
        let start = start.map(|start| start.parse::<u64>().map_or_else(|_| start.into(), Value::from));
        let request = self.request(Method::PUT, &["topics", topic, "groups", name])?;
        let request = request.expecting(Success::Either(&Success::CREATED, &Success::OK));
        let answer = self.send(request.json(&json!({ "start": start }))).await?;
        let is_new = answer.status == StatusCode::CREATED;
        self.parse(answer).map(|_: Group| is_new)
    }

    /// Moves dead letters back to the topics they came from, or to the topic `to`.
    pub async fn redrive(&self, topic: &str, request: &Redrive<'_>) -> Result<Moved> {
        let request = self.request(Method::POST, &["topics", topic, "redrive"])?.json(request);
        self.json(request).await
    }

    /// Makes a topic the child of another, and returns the parent.
    pub async fn attach(&self, parent: &str, child: &str, delay_ms: u64) -> Result<Topic> {
        let link = json!({ "child": child, "delay_ms": delay_ms });
        self.json(self.request(Method::POST, &["topics", parent, "children"])?.json(&link)).await
    }

    /// Removes the link between a parent and a child topic.
    pub async fn detach(&self, parent: &str, child: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["topics", parent, "children", child])?).await.map(drop)
    }

    /// Returns the children of a topic.
    pub async fn children(&self, parent: &str) -> Result<Children> {
        self.json(self.request(Method::GET, &["topics", parent, "children"])?).await
    }

    pub(super) fn request(&self, method: Method, path: &[&str]) -> Result<Request> {
        // URLs drop these segments, so the request would go to another resource.
        if let Some(name) = path.iter().find(|segment| ["", ".", ".."].contains(segment)) {
            return Err(ClientError::TopicName((*name).to_owned()));
        }
        self.at(method, std::iter::once("v1").chain(path.iter().copied()))
    }

    /// Builds a request for a path outside `/v1`, such as `healthz`.
    pub(super) fn outside_v1(&self, method: Method, name: &'static str) -> Result<Request> {
        self.at(method, [name])
    }

    fn at<'a>(&self, method: Method, path: impl IntoIterator<Item = &'a str>) -> Result<Request> {
        let mut url = self.server.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        let request = Request::new(method, url, self.timeout);
        match &self.credentials {
            Some(Credentials::Password(user, password)) => {
                let password = password.expose_text().ok_or(ClientError::PasswordBytes)?;
                Ok(request.basic_auth(user, password))
            }
            Some(Credentials::Token(token)) => request.bearer_auth(token),
            None => Ok(request),
        }
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, request: Request) -> Result<T> {
        self.parse(self.send(request).await?)
    }

    fn parse<T: DeserializeOwned>(&self, response: Response) -> Result<T> {
        let (text, asked) = self.text(response)?;
        serde_json::from_str(&text).map_err(|error| self.not_understood(asked, error.to_string()))
    }

    /// Returns the response's body and the requested path.
    pub(super) fn text(&self, Response { body, path, .. }: Response) -> Result<(String, String)> {
        match String::from_utf8(body.into()) {
            Ok(text) => Ok((text, path)),
            Err(_) => Err(self.not_understood(path, "it is not UTF-8".into())),
        }
    }

    pub(super) fn not_understood(&self, request: String, reason: String) -> ClientError {
        ClientError::InvalidResponse { server: self.name(), request, reason }
    }

    /// Returns the server's address.
    pub fn name(&self) -> String {
        without_secrets(self.server.as_str()).trim_end_matches('/').to_owned()
    }
}

/// Returns the address of a server without its login and its query. It may be malformed.
pub fn without_secrets(address: &str) -> String {
    let (scheme, rest) =
        address.split_at_checked(address.find("://").map_or(0, |at| at + 3)).unwrap_or_default();
    let place = match rest.rsplit_once('@') {
        // Either part can be the secret.
        Some((login, _)) if login.contains(['?', '#']) => "",
        Some((_, place)) => place,
        None => rest,
    };
    format!("{scheme}{}", place.split(['?', '#']).next().unwrap_or_default())
}

/// Parses `HOST:PORT`, `:PORT` or an `http` URL.
fn parse_server(given: &str) -> Result<Url> {
    let refuse =
        |reason: &str| ClientError::Address { given: without_secrets(given), reason: reason.to_owned() };
    let full = match given {
        url if url.contains("://") => url.to_owned(),
        port if port.starts_with(':') => format!("http://127.0.0.1{port}"),
        host => format!("http://{host}"),
    };
    let url = Url::parse(&full).map_err(|error| refuse(&error.to_string()))?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(url),
        "http" | "https" => Err(refuse("no host in it")),
        _ => Err(refuse("not an http URL")),
    }
}

/// Returns the error for an answer that is no success.
pub(super) fn refusal(status: StatusCode, body: &[u8], retry_after: Option<Duration>) -> ClientError {
    let body = String::from_utf8_lossy(body);
    // The message may quote other users, for example their schema.
    let message = escaped(&error_message(&body, status));
    let is_of_proxy = match status {
        StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => true,
        StatusCode::SERVICE_UNAVAILABLE => brokers_message(&body).is_none(),
        _ => false,
    };
    if !is_of_proxy {
        return ClientError::Refused { status, message, retry_after };
    }
    // A page of HTML says no more than its status.
    let has_text = !body.trim().is_empty() && !message.starts_with('<');
    let message = if has_text { message } else { "a proxy has no answer from the broker".to_owned() };
    ClientError::Proxy { status, message, retry_after }
}

/// Returns `text` as one line that is safe on a terminal and in a log.
fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Returns the message of a refusal, or the meaning of the status if there is none.
fn error_message(body: &str, status: StatusCode) -> String {
    match brokers_message(body) {
        Some(message) => message,
        None if body.trim().is_empty() => status.canonical_reason().unwrap_or("refused").to_lowercase(),
        None => body.trim().chars().take(200).collect(),
    }
}

/// Returns the message in a body that has the form of the broker's errors.
fn brokers_message(body: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Body {
        error: String,
    }
    serde_json::from_str(body).ok().map(|Body { error }| error)
}

/// Takes the user and the password out of a URL.
fn credentials_of(server: &mut Url) -> Option<Credentials> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (user, password) = (decoded(server.username()), decoded(server.password().unwrap_or_default()));
    // These fail only for a URL without a host, which `parse_server` refuses.
    _ = server.set_password(None);
    _ = server.set_username("");
    (!user.is_empty()).then(|| Credentials::Password(user, password.as_bytes().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_come_with_and_without_a_scheme() {
        let parsed = |given| parse_server(given).unwrap().to_string();
        assert_eq!(parsed("localhost:7942"), "http://localhost:7942/");
        assert_eq!(parsed(":7942"), "http://127.0.0.1:7942/");
        assert_eq!(parsed("[::1]:7942"), "http://[::1]:7942/");
        assert_eq!(parsed("http://broker/narad"), "http://broker/narad");
        for bad in ["ftp://broker", "http://", "a b", ""] {
            assert!(matches!(parse_server(bad), Err(ClientError::Address { .. })), "{bad:?}");
        }
    }

    #[test]
    fn topic_names_are_escaped_in_paths() {
        let client = Client::new("http://broker/base/", &TlsFiles::default()).unwrap();
        let url = |name| client.request(Method::GET, &["topics", name]).unwrap().url().clone();
        assert_eq!(url("a/b?c").as_str(), "http://broker/base/v1/topics/a%2Fb%3Fc");
        assert!(matches!(client.request(Method::GET, &["topics", ".."]), Err(ClientError::TopicName(_))));
    }

    #[test]
    fn credentials_in_the_address_are_not_shown() {
        let client = Client::new("http://me:secr%40t@broker:1", &TlsFiles::default()).unwrap();
        assert_eq!(client.name(), "http://broker:1");
        let Some(Credentials::Password(user, password)) = client.credentials else { panic!("no password") };
        assert_eq!((&*user, password.expose_text()), ("me", Some("secr@t")));
    }

    #[test]
    fn a_refusal_is_told_in_the_servers_words() {
        let status = StatusCode::NOT_FOUND;
        assert_eq!(error_message(r#"{"error":"topic x does not exist"}"#, status), "topic x does not exist");
        assert_eq!(error_message("", status), "not found");
        assert_eq!(error_message("<html>", status), "<html>");
    }
}
