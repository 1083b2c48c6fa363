//! A client for etcd. It stays with one server until a call fails.
//!
//! etcd pays for each open stream, and counts a cancelled one as failed. So each call ends its stream in order, and one
//! watch stays open for all waits.

mod messages;

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use http::uri::PathAndQuery;
use prost::Message;
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};
use tonic::{
    Request, Response, Status, Streaming,
    client::Grpc,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};
use tonic_prost::ProstCodec;

use self::messages::{
    Compare, LeaseRequest, LeaseResponse, MOD, PutRequest, Range, RangeResponse, RequestOp, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::{Coordinator, Entry, Error, Listing, TlsFiles, Write, tls};

/// How long a server may take to answer. Within one lease, each of three servers can be tried.
const PATIENCE: Duration = Duration::from_millis(1200);

/// The etcd of a cluster.
#[derive(Debug)]
pub struct Etcd {
    servers: Vec<(String, Channel)>,
    current: AtomicUsize,
    /// All keys of the cluster begin with this. It ends with a slash.
    prefix: String,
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
    /// certificate in `tls`, and is checked with its authorities and those of the system. Sends no request.
    ///
    /// # Errors
    /// A URL or a file cannot be used.
    pub fn new(urls: &str, name: &str, tls: Option<&TlsFiles>) -> Result<Self, Error> {
        let server = |url: &str| {
            let failed = |error: tonic::transport::Error| format!("{url}: {}", narad_tls::innermost(&error));
            let mut endpoint =
                Endpoint::from_shared(url.to_owned()).map_err(failed)?.connect_timeout(PATIENCE);
            if url.starts_with("https://") {
                endpoint = endpoint.tls_config(tls_config(tls)?).map_err(failed)?;
            }
            // A connection whose server has vanished would be used for minutes.
            let endpoint = endpoint.http2_keep_alive_interval(PATIENCE * 5).keep_alive_timeout(PATIENCE * 2);
            Ok((url.to_owned(), endpoint.connect_lazy()))
        };
        let servers: Result<_, String> = urls.split(',').map(str::trim).map(server).collect();
        let servers = servers.map_err(|reason| Error::Setting { key: "cluster.etcd", reason })?;
        Ok(Self { servers, current: 0.into(), prefix: format!("/{name}/"), watch: Mutex::default() })
    }

    fn all_keys(&self) -> Range {
        // The character 0 follows the slash.
        Range { key: self.prefix.clone(), range_end: format!("{}0", self.prefix.trim_end_matches('/')) }
    }

    /// Runs `call` at the current server. After a failure, the next server is the current one.
    async fn call<A, F>(&self, call: impl FnOnce(Grpc<Channel>) -> F) -> Result<A, String>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let index = self.current.load(Relaxed);
        let (url, channel) =
            self.servers.get(index % self.servers.len().max(1)).ok_or("there is no server")?;
        let call = async {
            let mut grpc = Grpc::new(channel.clone());
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            call(grpc).await
        };
        let reason = match timeout(PATIENCE, call).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) => match std::error::Error::source(&status) {
                Some(source) => narad_tls::innermost(source).to_string(),
                None => status.message().to_owned(),
            },
            Err(_) => "no answer".to_owned(),
        };
        _ = self.current.compare_exchange(index, index.wrapping_add(1), Relaxed, Relaxed);
        Err(format!("{url}: {reason}"))
    }

    /// Sends one request, and reads its response and the end of the stream.
    async fn unary<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<A, String> {
        let path = PathAndQuery::from_static(path);
        self.call(
            |mut grpc| async move { grpc.unary(with_leader(request), path, ProstCodec::default()).await },
        )
        .await
    }

    /// Opens a watch for the changes after `revision`.
    async fn watch_after(&self, revision: i64) -> Result<Watch, String> {
        let server = self.current.load(Relaxed);
        let Range { key, range_end } = self.all_keys();
        let create = Some(WatchCreateRequest { key, range_end, start_revision: revision.saturating_add(1) });
        let (open, dropped) = oneshot::channel();
        let requests = stream::iter([WatchRequest { create }]).chain(stream::pending()).take_until(dropped);
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let changes = self.call(|mut grpc| async move {
            grpc.streaming(with_leader(requests), path, ProstCodec::default()).await
        });
        Ok(Watch { server, changes: changes.await?, _open: open })
    }
}

/// Returns a request that a server refuses while it is cut off from the others.
fn with_leader<T>(content: T) -> Request<T> {
    let mut request = Request::new(content);
    request.metadata_mut().insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
    request
}

fn tls_config(files: Option<&TlsFiles>) -> Result<ClientTlsConfig, String> {
    let config = ClientTlsConfig::new().with_enabled_roots();
    let Some(TlsFiles { cert, key, ca }) = files else { return Ok(config) };
    let pem = |path| tls::read(path, |pem| Ok(pem.to_vec()));
    Ok(config
        .ca_certificate(Certificate::from_pem(pem(ca)?))
        .identity(Identity::from_pem(pem(cert)?, pem(key)?)))
}

#[async_trait]
impl Coordinator for Etcd {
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
        let RangeResponse { header, kvs } = self.unary("/etcdserverpb.KV/Range", self.all_keys()).await?;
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
