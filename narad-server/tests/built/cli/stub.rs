//! A fake broker that gives scripted answers and records the requests.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Command, Output, Stdio},
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use narad_client::internal::batch::contents;
use test_support::http_support::Narad;

/// A request to the stub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Asked {
    /// The method and the path with its query, such as `POST /v1/topics/t/produce`.
    pub(crate) request: String,
    /// The body.
    pub(crate) body: Bytes,
}

impl Asked {
    /// Returns true for the produce of a batch.
    pub(crate) fn is_batch(&self) -> bool {
        self.request.ends_with("/produce/batch")
    }

    /// Returns the messages of a produce.
    pub(crate) fn payloads(&self) -> Vec<Bytes> {
        if !self.is_batch() {
            return vec![self.body.clone()];
        }
        contents(&self.body)
            .unwrap()
            .iter()
            .map(|message| self.body.slice_ref(message.payload.unwrap()))
            .collect()
    }
}

/// An answer: status, `Retry-After` and body.
#[derive(Debug, Clone)]
pub(crate) struct Answer(pub(crate) u16, pub(crate) Option<u64>, pub(crate) Vec<u8>);

impl Answer {
    /// Creates an answer with this status and no body.
    pub(crate) fn status(status: u16) -> Self {
        Self(status, None, Vec::new())
    }

    /// Creates an answer with a body.
    pub(crate) fn body(status: u16, body: &str) -> Self {
        Self(status, None, body.into())
    }
}

#[derive(Default)]
struct Inner {
    asked: Vec<Asked>,
    scripted: BTreeMap<String, VecDeque<Answer>>,
}

type Decide = dyn Fn(&Asked) -> Answer + Send + Sync;

/// A fake broker that listens until the test ends.
#[derive(Clone)]
pub(crate) struct Stub {
    inner: Arc<Mutex<Inner>>,
    decide: Arc<Decide>,
    address: String,
}

impl Stub {
    /// Starts a stub. It answers with `decide`, unless an answer is scripted.
    pub(crate) async fn start(decide: impl Fn(&Asked) -> Answer + Send + Sync + 'static) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stub = Self { inner: Arc::default(), decide: Arc::new(decide), address };
        let app = Router::new().fallback(answer).with_state(stub.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });
        stub
    }

    /// `HOST:PORT`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Scripts the answers to the next requests whose path, query or body contains `part`.
    pub(crate) fn script(&self, part: &str, answers: impl IntoIterator<Item = Answer>) {
        self.lock().scripted.entry(part.to_owned()).or_default().extend(answers);
    }

    /// Returns all requests so far.
    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.lock().asked.clone()
    }

    /// Returns the messages of all produce requests, sorted.
    pub(crate) fn produced(&self) -> Vec<String> {
        let produced = |asked: &Asked| asked.request.contains("/produce");
        let mut bodies: Vec<String> = self
            .asked()
            .iter()
            .filter(|asked| produced(asked))
            .flat_map(Asked::payloads)
            .map(|payload| String::from_utf8_lossy(&payload).into_owned())
            .collect();
        bodies.sort();
        bodies
    }

    /// Runs `narad` against the stub, with `stdin` as its input.
    pub(crate) async fn narad(&self, args: &[&str], stdin: &[u8]) -> Ran {
        narad(&self.address, args, stdin).await
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }
}

async fn answer(State(stub): State<Stub>, method: Method, uri: Uri, body: Bytes) -> Response {
    let asked = Asked { request: format!("{method} {uri}"), body };
    let scripted = {
        let mut inner = stub.lock();
        inner.asked.push(asked.clone());
        let text = format!("{} {}", asked.request, String::from_utf8_lossy(&asked.body));
        let mut matching = inner.scripted.iter_mut().filter(|(part, _)| text.contains(part.as_str()));
        matching.find_map(|(_, answers)| answers.pop_front())
    };
    let Answer(status, retry_after, body) = scripted.unwrap_or_else(|| (stub.decide)(&asked));
    let body = match status {
        202 if body.is_empty() && asked.is_batch() => {
            format!(r#"{{"accepted":{}}}"#, asked.payloads().len()).into_bytes()
        }
        _ => body,
    };
    let status = StatusCode::from_u16(status).unwrap();
    match retry_after {
        Some(seconds) => (status, [("retry-after", seconds.to_string())], body).into_response(),
        None => (status, body).into_response(),
    }
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Ran {
    /// The exit status.
    pub(crate) status: i32,
    /// Standard output.
    pub(crate) stdout: Vec<u8>,
    /// Standard error.
    pub(crate) stderr: String,
}

impl Ran {
    /// Checks that the command has succeeded, and returns standard output as text.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.status, 0, "{}", self.stderr);
        self.text()
    }

    /// Checks the exit status, and that standard error contains `with`.
    #[track_caller]
    pub(crate) fn fails(self, status: i32, with: &str) {
        assert_eq!(self.status, status, "{}", self.stderr);
        assert!(self.stderr.contains(with), "{}", self.stderr);
    }

    /// Returns standard output as text.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Returns the JSON objects on standard output.
    pub(crate) fn objects(&self) -> Vec<serde_json::Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Runs `narad` against the server at `address`.
pub(crate) async fn narad(address: &str, args: &[&str], stdin: &[u8]) -> Ran {
    let mut command = test_support::clean_env::narad();
    command.env("NARAD_ADDR", address).args(args);
    run(command, stdin).await
}

/// Runs `command` to its end, with `stdin` as its input.
pub(crate) async fn run(mut command: Command, stdin: &[u8]) -> Ran {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let stdin = stdin.to_vec();
    let run = move || -> Output {
        let mut child = command.spawn().unwrap();
        // The command may exit without reading all of its input.
        let _ = child.stdin.take().unwrap().write_all(&stdin);
        child.wait_with_output().unwrap()
    };
    let output = tokio::task::spawn_blocking(run).await.unwrap();
    Ran {
        status: output.status.code().unwrap_or(-1),
        stdout: output.stdout,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Starts a real broker, and creates `topic`.
pub(crate) async fn broker_with_topic(topic: &serde_json::Value) -> Narad {
    let broker = Narad::start().await;
    broker.ready().await;
    broker.post("/v1/topics", topic.to_string()).await.is(201);
    broker
}

/// Reads a request, and returns its head.
pub(crate) fn read_request(connection: &TcpStream) -> String {
    let (mut reader, mut head) = (BufReader::new(connection), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut head).unwrap() > 0, "the client has closed the connection");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    reader.read_exact(&mut vec![0; length.map_or(0, |length| length.parse().unwrap())]).unwrap();
    head
}

/// Stops listening, even if another process holds a copy of the descriptor. A process started by another test may do so
/// for a moment.
pub(crate) fn close(listener: std::net::TcpListener) {
    rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).unwrap();
}
