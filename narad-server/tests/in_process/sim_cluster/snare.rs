//! Holds one call between nodes back, so that a test can act at exactly that step.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use narad_broker::internal::ShardHost;
use narad_cluster::{
    Coordinator, Listing, Network, NetworkError, Write,
    testkit::{SimEtcd, SimNetwork},
};
use tokio::{sync::oneshot, time::timeout};

use super::PATIENCE;

/// Where a call is held. The text is any part of the call, such as its name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Point {
    /// The other node does not have the call yet.
    Before(&'static str),
    /// The other node has answered.
    After(&'static str),
    /// A node is about to delete this key in etcd.
    Deleting(&'static str),
}

type Loop = (Point, oneshot::Sender<oneshot::Sender<()>>);
type Break = (&'static str, oneshot::Sender<(String, Bytes)>);

/// The snares of all nodes.
#[derive(Clone, Default)]
pub(crate) struct Snares {
    loops: Arc<Mutex<Vec<Loop>>>,
    breaks: Arc<Mutex<Option<Break>>>,
    fetched_bytes: Arc<AtomicUsize>,
    totals_bytes: Arc<AtomicUsize>,
}

fn has(request: &[u8], text: &str) -> bool {
    request.windows(text.len()).any(|part| part == text.as_bytes())
}

impl Snares {
    /// Catches the next call that fits. The future ends when it is caught. The call goes on when its output is dropped.
    pub(crate) fn set(&self, point: Point) -> impl Future<Output = oneshot::Sender<()>> + use<> {
        let (caught, is_caught) = oneshot::channel();
        self.loops.lock().unwrap().push((point, caught));
        async move {
            timeout(PATIENCE, is_caught).await.unwrap_or_else(|_| panic!("no call came {point:?}")).unwrap()
        }
    }

    /// Breaks the connection under the next call that fits. Returns its address and its bytes, which can still arrive.
    pub(crate) fn break_under(&self, text: &'static str) -> oneshot::Receiver<(String, Bytes)> {
        let (caught, call) = oneshot::channel();
        *self.breaks.lock().unwrap() = Some((text, caught));
        call
    }

    /// Returns the bytes of all answers that have brought metadata to a node.
    pub(crate) fn fetched_bytes(&self) -> usize {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes of all answers that have brought a node the counts of another.
    pub(crate) fn totals_bytes(&self) -> usize {
        self.totals_bytes.load(Ordering::Relaxed)
    }

    async fn pass(&self, request: &[u8], is_answered: bool) {
        let fits = |point: Point| match point {
            Point::Before(text) => !is_answered && has(request, text),
            Point::After(text) => is_answered && has(request, text),
            Point::Deleting(_) => false,
        };
        self.hold_if(fits).await;
    }

    async fn hold_if(&self, fits: impl Fn(Point) -> bool) {
        let fits = |(point, _): &mut Loop| fits(*point);
        let Some((_, caught)) = self.loops.lock().unwrap().extract_if(.., fits).next() else { return };
        let (release, released) = oneshot::channel();
        drop(caught.send(release));
        _ = released.await;
    }
}

/// The network of one node, with the snares.
pub(super) struct Snared(pub(super) SimNetwork, pub(super) Snares);

#[async_trait]
impl Network for Snared {
    async fn call(&self, addr: &str, request: Bytes) -> Result<Bytes, NetworkError> {
        let Self(network, snares) = self;
        if let Some((_, caught)) = snares.breaks.lock().unwrap().take_if(|(text, _)| has(&request, text)) {
            _ = caught.send((addr.to_owned(), request));
            return Err(NetworkError::Lost("connection reset".to_owned()));
        }
        snares.pass(&request, false).await;
        // Like the names of hosts, addresses ignore case.
        let answer = network.call(&addr.to_lowercase(), request.clone()).await;
        for (call, bytes) in [("fetch_metadata", &snares.fetched_bytes), ("totals", &snares.totals_bytes)] {
            if has(&request, call) {
                bytes.fetch_add(answer.as_ref().map_or(0, Bytes::len), Ordering::Relaxed);
            }
        }
        snares.pass(&request, true).await;
        answer
    }

    async fn serve(&self, host: ShardHost) {
        self.0.serve(host).await;
    }
}

/// The way of one node to etcd, with the snares.
pub(super) struct SnaredEtcd(pub(super) SimEtcd, pub(super) Snares);

#[async_trait]
impl Coordinator for SnaredEtcd {
    async fn grant(&self, time: Duration) -> Result<i64, String> {
        self.0.grant(time).await
    }

    async fn keep_alive(&self, lease: i64) -> Result<bool, String> {
        self.0.keep_alive(lease).await
    }

    async fn revoke(&self, lease: i64) -> Result<(), String> {
        self.0.revoke(lease).await
    }

    async fn list(&self) -> Result<Listing, String> {
        self.0.list().await
    }

    async fn changed(&self, revision: i64) -> Result<(), String> {
        self.0.changed(revision).await
    }

    async fn write(&self, unchanged: Vec<(String, i64)>, writes: Vec<Write>) -> Result<bool, String> {
        let fits = |point: Point| matches!(point, Point::Deleting(key) if writes.contains(&Write::Delete(key.to_owned())));
        self.1.hold_if(fits).await;
        self.0.write(unchanged, writes).await
    }

    async fn why_denied(&self) -> Option<String> {
        self.0.why_denied().await
    }
}
