//! The sections `log` and `telemetry` of the configuration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The program's own log.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Log {
    /// `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,narad_core=debug`.
    pub level: String,
    /// The format of a log line.
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Self {
        Self { level: "info".to_owned(), format: LogFormat::Json }
    }
}

/// The format of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Text for people to read.
    Text,
}

/// Where spans and metrics are sent, and also the log if `OTEL_LOGS_EXPORTER` is `otlp`. The other `OTEL_` variables
/// apply too.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Telemetry {
    /// The OTLP collector, as `http://HOST:PORT` or `https://HOST:PORT`. The default is `OTEL_EXPORTER_OTLP_ENDPOINT`;
    /// without either, nothing is sent.
    pub otlp_endpoint: Option<String>,
    /// The collector's protocol. The default is `OTEL_EXPORTER_OTLP_PROTOCOL`, or else gRPC on port 4317 and HTTP on
    /// all others.
    pub otlp_protocol: Option<OtlpProtocol>,
}

/// The protocol of a collector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OtlpProtocol {
    /// gRPC.
    #[serde(rename = "grpc")]
    Grpc,
    /// Protobuf over HTTP.
    #[serde(rename = "http/protobuf")]
    Http,
}

/// Returns why a collector at this address cannot be used, or `None` if it can.
pub fn unusable_collector(endpoint: &str) -> Option<&'static str> {
    let rest = endpoint.strip_prefix("http://").or_else(|| endpoint.strip_prefix("https://"));
    let host = rest.and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let is_address = !host.is_empty() && !host.starts_with(':') && !host.contains(char::is_whitespace);
    (!is_address).then_some("is no address of a collector; write http://HOST:PORT")
}
