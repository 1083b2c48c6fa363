//! A client for etcd. It stays with one server until that one fails.
//!
//! etcd pays for each open stream, and counts a cancelled one as failed. So each call ends its stream in order, and one
//! watch stays open for all waits.

mod failure;
mod login;
mod messages;
mod server;

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use http::uri::PathAndQuery;
use narad_core::units::secret::Secret;
use prost::Message;
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};
use tonic::{
    Request, Response, Status, Streaming, client::Grpc, metadata::MetadataValue, transport::Channel,
};
use tonic_prost::ProstCodec;

use self::{
    failure::{Failure, Kind},
    login::{Login, Token},
    messages::{
        Compare, LeaseRequest, LeaseResponse, MOD, PutRequest, Range, RangeResponse, RequestOp, TxnRequest,
        TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
    },
    server::{Server, TIMEOUT},
};
use crate::{Coordinator, Entry, Error, Listing, TlsFiles, Write};

const RANGE: &str = "/etcdserverpb.KV/Range";

/// The etcd of a cluster.
#[derive(Debug)]
pub struct Etcd {
    servers: Vec<Server>,
    current: AtomicUsize,
    /// All keys of the cluster begin with this. It ends with a slash.
    prefix: String,
    login: Option<Login>,
    watch: Mutex<Option<Watch>>,
}

/// The stream of all changes of the cluster's keys.
#[derive(Debug)]
struct Watch {
    /// The value of [`Etcd::current`] when it was opened.
    server: usize,
    changes: Streaming<WatchResponse>,
    /// The stream's requests end when this is dropped. Until they end, hyper keeps the stream.
    _open: oneshot::Sender<()>,
}

impl Etcd {
    /// Creates a client for the cluster called `name`. `urls` are separated by commas. A server behind `https://` gets the
    /// certificate in `tls`, and is checked with its authorities and those of the system. A login in a URL is ignored.
    /// Sends no request.
    ///
    /// # Errors
    /// A URL or a file cannot be used.
    pub fn new(urls: &str, name: &str, tls: Option<&TlsFiles>) -> Result<Self, Error> {
        let servers: Result<_, String> = urls.split(',').map(|url| Server::new(url.trim(), tls)).collect();
        let servers = servers.map_err(|reason| Error::Setting { key: "cluster.etcd", reason })?;
        Ok(Self {
            servers,
            current: 0.into(),
            prefix: format!("/{name}/"),
            login: None,
            watch: Mutex::default(),
        })
    }

    fn all_keys(&self) -> Range {
        // The character 0 follows the slash.
        Range { key: self.prefix.clone(), range_end: format!("{}0", self.prefix.trim_end_matches('/')) }
    }

    /// Runs `call` at the current server. If that one fails, the next becomes the current one.
    async fn call<A, F>(&self, call: impl Fn(Grpc<Channel>, Token) -> F) -> Result<A, Failure>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let index = self.current.load(Relaxed);
        let none = || Failure { kind: Kind::Away, reason: "there is no server".to_owned() };
        let server = self.servers.get(index % self.servers.len().max(1)).ok_or_else(none)?;
        self.call_at(server, call).await.map_err(|Failure { kind, reason }| {
            if matches!(kind, Kind::Silent | Kind::Away) {
                _ = self.current.compare_exchange(index, index.wrapping_add(1), Relaxed, Relaxed);
            }
            Failure { kind, reason: format!("{}: {reason}", server.url) }
        })
    }

    /// Runs `call` at `server`, and once more after a new login if etcd refuses the token.
    async fn call_at<A, F>(
        &self,
        server: &Server,
        call: impl Fn(Grpc<Channel>, Token) -> F,
    ) -> Result<A, Failure>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut may_repeat = true;
        loop {
            let token = match &self.login {
                Some(login) => login.token(server).await?,
                None => None,
            };
            let answer = async { call(server.client().await?, token.clone()).await };
            let failure = match timeout(TIMEOUT, answer).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) => status.into(),
                Err(_) => Failure::silence(),
            };
            let is_refused = self.login.as_ref().is_some_and(|login| login.doubt(&token, failure.kind));
            if !(is_refused && std::mem::take(&mut may_repeat)) {
                return Err(failure);
            }
        }
    }

    /// Sends one request, and reads its response and the end of the stream.
    async fn try_unary<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        content: impl Message + Clone + 'static,
    ) -> Result<A, Failure> {
        self.call(|mut grpc, token| {
            let request = request(content.clone(), token);
            async move { grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::default()).await }
        })
        .await
    }

    /// Like [`try_unary`](Self::try_unary), with the error of a [`Coordinator`].
    async fn unary<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        content: impl Message + Clone + 'static,
    ) -> Result<A, String> {
        self.try_unary(path, content).await.map_err(|failure| failure.reason)
    }

    /// Opens a watch for the changes after `revision`.
    async fn watch_after(&self, revision: i64) -> Result<Watch, String> {
        let server = self.current.load(Relaxed);
        let watch = self.call(|mut grpc, token| async move {
            let Range { key, range_end } = self.all_keys();
            let create =
                Some(WatchCreateRequest { key, range_end, start_revision: revision.saturating_add(1) });
            let (open, dropped) = oneshot::channel();
            let requests =
                stream::iter([WatchRequest { create }]).chain(stream::pending()).take_until(dropped);
            let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
            let response = grpc.streaming(request(requests, token), path, ProstCodec::default()).await?;
            Ok(response.map(|changes| Watch { server, changes, _open: open }))
        });
        watch.await.map_err(|failure| failure.reason)
    }
}

/// Returns `etcd` with a login. It is used whenever etcd has authentication turned on.
pub fn with_login(etcd: Etcd, user: &str, password: &Secret) -> Etcd {
    Etcd { login: Some(Login::new(user.to_owned(), password.clone())), ..etcd }
}

/// Returns a request that a server refuses while it is cut off from the others.
fn request<T>(content: T, token: Token) -> Request<T> {
    let mut request = Request::new(content);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

#[async_trait]
impl Coordinator for Etcd {
    async fn why_denied(&self) -> Option<String> {
        let failure = self.try_unary::<RangeResponse>(RANGE, self.all_keys()).await.err()?;
        let prefix = &self.prefix;
        let advice = match &self.login {
            Some(Login { user, .. }) => format!(
                "Check NARAD_CLUSTER_ETCD_PASSWORD, and that the user {user} may read and write the keys below {prefix}"
            ),
            None => format!("Name a user that may read and write the keys below {prefix}"),
        };
        (failure.kind == Kind::Denied).then(|| format!("{}. {advice}", failure.reason))
    }

    async fn grant(&self, time: Duration) -> Result<i64, String> {
        let request = LeaseRequest { number: i64::try_from(time.as_secs()).unwrap_or(i64::MAX) };
        Ok(self.unary::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", request).await?.id)
    }

    async fn keep_alive(&self, lease: i64) -> Result<bool, String> {
        // This is a stream in both directions. etcd answers its one request, and then ends it too.
        let answer = self.unary("/etcdserverpb.Lease/LeaseKeepAlive", LeaseRequest { number: lease }).await;
        answer.map(|LeaseResponse { ttl, .. }| ttl > 0)
    }

    async fn revoke(&self, lease: i64) -> Result<(), String> {
        self.unary::<LeaseResponse>("/etcdserverpb.Lease/LeaseRevoke", LeaseRequest { number: lease })
            .await
            .map(drop)
    }

    async fn list(&self) -> Result<Listing, String> {
        let RangeResponse { header, kvs } = self.unary(RANGE, self.all_keys()).await?;
        let entries = kvs.into_iter().filter_map(|found| {
            let key = found.key.strip_prefix(&self.prefix)?.to_owned();
            Some(Entry { key, value: found.value, lease: found.lease, revision: found.mod_revision })
        });
        Ok(Listing { revision: header.unwrap_or_default().revision, entries: entries.collect() })
    }

    async fn changed(&self, revision: i64) -> Result<(), String> {
        let mut kept = self.watch.lock().await;
        let watch = match kept.take().filter(|watch| watch.server == self.current.load(Relaxed)) {
            Some(watch) => kept.insert(watch),
            None => kept.insert(self.watch_after(revision).await?),
        };
        let reason = loop {
            match watch.changes.message().await {
                Ok(Some(WatchResponse { header, canceled: false })) => {
                    if header.unwrap_or_default().revision > revision {
                        return Ok(());
                    }
                }
                Ok(_) => break "etcd has ended the watch".to_owned(),
                Err(status) => break status.message().to_owned(),
            }
        };
        *kept = None;
        Err(reason)
    }

    async fn write(&self, unchanged: Vec<(String, i64)>, writes: Vec<Write>) -> Result<bool, String> {
        let full = |key: String| format!("{}{key}", self.prefix);
        let compare = |(key, revision)| Compare { target: MOD, key: full(key), mod_revision: Some(revision) };
        let operation = |write| match write {
            Write::Put(key, value, lease) => {
                RequestOp { put: Some(PutRequest { key: full(key), value, lease }), delete_range: None }
            }
            Write::Delete(key) => RequestOp {
                put: None,
                delete_range: Some(Range { key: full(key), range_end: String::new() }),
            },
        };
        let request = TxnRequest {
            compare: unchanged.into_iter().map(compare).collect(),
            success: writes.into_iter().map(operation).collect(),
        };
        Ok(self.unary::<TxnResponse>("/etcdserverpb.KV/Txn", request).await?.succeeded)
    }
}
