//! Sends encoded requests for one signal to its collector, over gRPC or HTTP.
//!
//! Nothing here may create spans, whatever the filters allow elsewhere.

use std::time::Duration;

use hyper::{
    HeaderMap,
    body::Bytes,
    header::{HeaderName, HeaderValue},
};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use tokio::{sync::watch, time::timeout};

use super::{
    delivery::{Failure, deliver},
    grpc::Grpc,
    http::Http,
    settings::{Signal, Target},
};
use crate::settings::OtlpProtocol;

/// How the exporter names itself to the collector.
pub(super) const AGENT: &str = concat!("narad/", env!("CARGO_PKG_VERSION"));

/// The connection for one signal.
#[derive(Debug)]
pub(super) struct Transport {
    signal: Signal,
    timeout: Duration,
    protocol: Protocol,
}

#[derive(Debug)]
enum Protocol {
    Grpc(Box<Grpc>),
    Http(Box<Http>),
}

impl Transport {
    /// Prepares a connection to `target` without connecting yet. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Says which setting cannot be used.
    pub(super) fn new(signal: Signal, target: &Target) -> Result<Self, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &target.headers {
            let known: HeaderName = name.parse().map_err(|_| format!("{name} is no header"))?;
            let mut value = HeaderValue::from_str(value)
                .map_err(|_| format!("the value of {name} is none of a header"))?;
            value.set_sensitive(true);
            headers.insert(known, value);
        }
        let protocol = match target.protocol {
            OtlpProtocol::Grpc => Protocol::Grpc(Box::new(Grpc::new(signal, target, headers)?)),
            OtlpProtocol::Http => Protocol::Http(Box::new(Http::new(target, headers)?)),
        };
        Ok(Self { signal, timeout: target.timeout, protocol })
    }

    /// Sends the requests in turn, each until the collector takes or refuses it. Returns false if a shutdown gave up.
    pub(super) async fn deliver(&self, requests: Vec<Bytes>, ending: &watch::Receiver<bool>) -> bool {
        for request in requests {
            if !deliver(self.signal.failed(), ending.clone(), || self.attempt(request.clone())).await {
                return false;
            }
        }
        true
    }

    async fn attempt(&self, request: Bytes) -> Result<(), Failure> {
        let sending = async {
            match &self.protocol {
                Protocol::Grpc(grpc) => grpc.export(request).await,
                Protocol::Http(http) => http.post(request).await,
            }
        };
        let late = |_| Failure::transient(format_args!("no answer within {:?}", self.timeout));
        let answer = timeout(self.timeout, sending).await.map_err(late)??;
        // The answers of all three signals have the same layout. One that cannot be decoded still means success.
        match ExportTraceServiceResponse::decode(answer).ok().and_then(|answer| answer.partial_success) {
            Some(part) if part.rejected_spans > 0 => Err(Failure::Refused(format!(
                "{} were rejected: {}",
                part.rejected_spans, part.error_message
            ))),
            _ => Ok(()),
        }
    }
}
