//! Builds OpenTelemetry's exporters for spans and the log, and counts what they cannot deliver.

use std::fmt::Display;

use http::HeaderMap;
use opentelemetry_otlp::{Protocol, RetryPolicy, WithExportConfig, WithHttpConfig, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    logs::{LogBatch, LogExporter},
    trace::{SpanData, SpanExporter},
};
use tokio::runtime::Handle;
use tonic::metadata::MetadataMap;

use super::{connection::Connection, settings::Target};
use crate::failures;

/// Builds an exporter of type `$exporter`. The builders of the two signals share no trait.
macro_rules! build {
    ($exporter:ty, $target:expr) => {{
        // The target's timeout ends the repeats.
        let repeats = RetryPolicy::default().with_max_retries(usize::MAX);
        let headers =
            HeaderMap::try_from(&$target.headers).map_err(|_| "an OTLP header is not valid in HTTP")?;
        let exporter = match Connection::new($target)? {
            Connection::Grpc(channel) => <$exporter>::builder()
                .with_tonic()
                .with_protocol(Protocol::Grpc)
                .with_channel(channel)
                .with_metadata(MetadataMap::from_headers(headers))
                .with_retry_policy(repeats)
                .with_timeout($target.timeout)
                .build(),
            Connection::Http(client) => <$exporter>::builder()
                .with_http()
                .with_protocol(Protocol::HttpBinary)
                .with_endpoint(&$target.endpoint)
                .with_shared_http_client(client)
                .with_headers($target.headers.clone())
                .with_retry_policy(repeats)
                .with_timeout($target.timeout)
                .build(),
        };
        // The library's error would quote the endpoint, which may have a secret.
        let exporter = exporter.map_err(|_| "the OTLP endpoint is no URL")?;
        Ok(Counted { exporter, runtime: Handle::current() })
    }};
}

/// Returns the exporter of spans, or says which setting cannot be used. Must be called within a tokio runtime.
pub(super) fn spans(target: &Target) -> Result<impl SpanExporter + use<>, String> {
    build!(opentelemetry_otlp::SpanExporter, target)
}

/// Like [`spans`], for the log.
pub(super) fn logs(target: &Target) -> Result<impl LogExporter + use<>, String> {
    build!(opentelemetry_otlp::LogExporter, target)
}

/// Logs a failed export, and counts it under `kind`.
pub(super) fn report(kind: &'static str, outcome: Result<(), impl Display>) {
    if let Err(error) = outcome {
        failures::count(kind);
        tracing::warn!(path = kind, %error, "telemetry could not be delivered");
    }
}

/// An exporter whose failures are reported.
#[derive(Debug)]
struct Counted<E> {
    exporter: E,
    /// The SDK exports on a thread of its own, and the connections need a runtime.
    runtime: Handle,
}

impl<E: SpanExporter> SpanExporter for Counted<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        report("export_traces", self.runtime.block_on(self.exporter.export(batch)));
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: LogExporter> LogExporter for Counted<E> {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        report("export_logs", self.runtime.block_on(self.exporter.export(batch)));
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
