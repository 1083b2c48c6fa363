//! Receives traces, and finds out which spans a user can reach from a request.

use std::{
    env,
    net::{SocketAddr, TcpListener},
    ops::Range,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use opentelemetry_proto::tonic::trace::v1::Span;
use test_support::receiver::{Manner, Receiver};

/// The path of `rotel-agent`, a real collector. `.ci/collector` sets it.
pub(crate) const ROTEL: &str = "NARAD_ROTEL";

/// A receiver, with rotel before it if [`ROTEL`] is set.
pub(crate) struct Collector {
    pub(crate) addr: SocketAddr,
    receiver: Receiver,
    rotel: Option<Child>,
}

impl Collector {
    pub(crate) async fn start() -> Self {
        let receiver = Receiver::start(Manner::Takes).await.unwrap();
        let Some(path) = env::var_os(ROTEL) else {
            return Self { addr: receiver.addr, receiver, rotel: None };
        };
        let [grpc, http] = [(); 2]
            .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
            .map(|free| free.local_addr().unwrap());
        let arguments = format!(
            "start --otlp-grpc-endpoint {grpc} --otlp-http-endpoint {http} --otlp-exporter-endpoint http://{} \
             --otlp-exporter-protocol grpc --batch-max-size 1000",
            receiver.addr
        );
        let rotel = Command::new(path).args(arguments.split(' ')).stdout(Stdio::null()).spawn().unwrap();
        Self { addr: grpc, receiver, rotel: Some(rotel) }
    }

    /// Returns all spans so far, once they are complete or it is clear that no more will come.
    pub(crate) async fn spans_when(&self, are_complete: impl Fn(&[Span]) -> bool) -> Vec<Span> {
        let begun = Instant::now();
        loop {
            let spans = self.receiver.received().spans;
            if are_complete(&spans) || begun.elapsed() > Duration::from_secs(30) {
                return spans;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        if let Some(rotel) = &mut self.rotel {
            _ = rotel.kill();
            _ = rotel.wait();
        }
    }
}

/// Returns the spans of a trace, those that they link to, and the spans below those.
pub(crate) fn reachable(spans: &[Span], trace: u128) -> Vec<&Span> {
    let mut found: Vec<&Span> = spans.iter().filter(|span| span.trace_id == trace.to_be_bytes()).collect();
    let mut next: Vec<&Vec<u8>> =
        found.iter().flat_map(|span| &span.links).map(|link| &link.span_id).collect();
    while let Some(id) = next.pop() {
        found.extend(spans.iter().find(|span| span.span_id == *id));
        next.extend(spans.iter().filter(|span| span.parent_span_id == *id).map(|span| &span.span_id));
    }
    found
}

/// Returns how many nanoseconds of `time` the spans cover.
pub(crate) fn covered<'a>(spans: impl Iterator<Item = &'a Span>, time: &Range<u64>) -> u64 {
    let mut parts: Vec<_> =
        spans.map(|span| (span.start_time_unix_nano, span.end_time_unix_nano.min(time.end))).collect();
    parts.sort_unstable();
    let mut sum = 0;
    let mut reached = time.start;
    for (start, end) in parts {
        sum += end.saturating_sub(start.max(reached));
        reached = reached.max(end);
    }
    sum
}
