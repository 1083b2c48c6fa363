//! Determines where traces, metrics and logs are sent, from the configuration and the `OTEL_` variables.
//!
//! Uses only its arguments and opens no connection.

use std::{collections::HashMap, time::Duration};

use http::Uri;

use crate::settings::{OtlpProtocol, Telemetry, unusable_collector};

/// The port that OTLP reserves for gRPC. On every other one, its default protocol is HTTP.
const GRPC_PORT: u16 = 4317;

/// The destination of one signal.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// The collector's URL. For HTTP, it includes the path.
    pub(super) endpoint: String,
    pub(super) protocol: OtlpProtocol,
    /// Header names and values, which may be secrets.
    pub(super) headers: HashMap<String, String>,
    pub(super) timeout: Duration,
    /// A file with the CA certificates to trust instead of the system's.
    pub(super) certificate: Option<String>,
    /// The files with the client's certificate and with its key.
    pub(super) identity: Option<(String, String)>,
    /// True if requests are compressed.
    pub(super) gzip: bool,
}

impl Target {
    /// Returns true if the connection needs TLS.
    pub(super) fn is_secured(&self) -> bool {
        self.endpoint.starts_with("https://")
    }
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").field("protocol", &self.protocol).finish_non_exhaustive()
    }
}

/// The destinations of all signals. `None` means that a signal is not sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Targets {
    pub(super) traces: Option<Target>,
    pub(super) metrics: Option<Target>,
    pub(super) logs: Option<Target>,
    /// How often metrics are sent.
    pub(super) interval: Duration,
}

/// A setting that cannot be used. Its telemetry is not sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unusable {
    pub(crate) name: String,
    pub(crate) reason: String,
}

/// Reads the settings. `variable` looks up an environment variable.
pub(crate) fn targets(
    settings: &Telemetry,
    variable: &dyn Fn(&str) -> Option<String>,
    unusable: &mut Vec<Unusable>,
) -> Targets {
    // OpenTelemetry's specification treats an empty variable as unset.
    let variable =
        |name: &str| variable(name).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
    let mut reading = Reading { settings, variable: &variable, unusable };
    if variable("OTEL_SDK_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true")) {
        return Targets { traces: None, metrics: None, logs: None, interval: Duration::from_secs(60) };
    }
    let targets = Targets {
        traces: reading.target("TRACES", true),
        metrics: reading.target("METRICS", true),
        logs: reading.target("LOGS", false),
        interval: reading.millis("OTEL_METRIC_EXPORT_INTERVAL", 60_000).max(Duration::from_millis(100)),
    };
    if targets.metrics.is_some() {
        reading.only("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "cumulative");
        reading.only("OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION", "explicit_bucket_histogram");
    }
    targets
}

struct Reading<'a> {
    settings: &'a Telemetry,
    variable: &'a dyn Fn(&str) -> Option<String>,
    unusable: &'a mut Vec<Unusable>,
}

impl Reading<'_> {
    /// Reads the destination of `signal`, which is named as in the variables.
    fn target(&mut self, signal: &str, by_default: bool) -> Option<Target> {
        let exporter = format!("OTEL_{signal}_EXPORTER");
        if !(self.variable)(&exporter).map_or(by_default, |list| self.names_otlp(&exporter, &list)) {
            return None;
        }
        let own = (self.variable)(&format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT"));
        let base =
            self.settings.otlp_endpoint.clone().or_else(|| (self.variable)("OTEL_EXPORTER_OTLP_ENDPOINT"));
        let (endpoint, is_own) = match (own, base) {
            (Some(own), _) => (own, true),
            (None, base) => (base?, false),
        };
        let protocol = self.protocol(signal, &endpoint)?;
        if let Some(reason) = unusable_collector(&endpoint) {
            return self.refuse("the OTLP endpoint", reason.to_owned());
        }
        let endpoint = match protocol {
            OtlpProtocol::Http if !is_own => {
                format!("{}/v1/{}", endpoint.trim_end_matches('/'), signal.to_lowercase())
            }
            _ => endpoint,
        };
        let headers = self.one_of(signal, "HEADERS").map(|(_, text)| headers(&text)).unwrap_or_default();
        let timeout = match self.one_of(signal, "TIMEOUT") {
            Some((name, _)) => self.millis(&name, 10_000),
            None => Duration::from_secs(10),
        };
        let certificate = self.one_of(signal, "CERTIFICATE").map(|(_, file)| file);
        let identity = match (self.one_of(signal, "CLIENT_CERTIFICATE"), self.one_of(signal, "CLIENT_KEY")) {
            (Some((_, certificate)), Some((_, key))) => Some((certificate, key)),
            (Some((name, _)), None) | (None, Some((name, _))) => self
                .refuse(&name, "CLIENT_CERTIFICATE and CLIENT_KEY go together; neither is used".to_owned()),
            (None, None) => None,
        };
        let gzip = self.gzip(signal);
        Some(Target { endpoint, protocol, headers, timeout, certificate, identity, gzip })
    }

    /// Returns true if a list of exporters has `otlp`. Reports those that this program does not have.
    fn names_otlp(&mut self, variable: &str, list: &str) -> bool {
        let list = list.to_ascii_lowercase();
        let names = || list.split(',').map(str::trim);
        for other in names().filter(|name| !matches!(*name, "otlp" | "none" | "")) {
            self.refuse::<()>(variable, format!("{other} is neither otlp nor none"));
        }
        names().any(|name| name == "otlp")
    }

    /// Reports a variable that has another value than the one that this program supports.
    fn only(&mut self, name: &str, supported: &str) {
        if let Some(text) = (self.variable)(name).filter(|text| !text.eq_ignore_ascii_case(supported)) {
            self.refuse::<()>(name, format!("{text} is not supported; {supported} is used"));
        }
    }

    fn gzip(&mut self, signal: &str) -> bool {
        let Some((name, text)) = self.one_of(signal, "COMPRESSION") else { return false };
        let is_gzip = text.eq_ignore_ascii_case("gzip");
        if !is_gzip && !text.eq_ignore_ascii_case("none") {
            self.refuse::<()>(&name, format!("{text} is neither gzip nor none; nothing is compressed"));
        }
        is_gzip
    }

    fn protocol(&mut self, signal: &str, endpoint: &str) -> Option<OtlpProtocol> {
        if let Some(protocol) = self.settings.otlp_protocol {
            return Some(protocol);
        }
        match self.one_of(signal, "PROTOCOL") {
            None if endpoint.parse::<Uri>().is_ok_and(|uri| uri.port_u16() == Some(GRPC_PORT)) => {
                Some(OtlpProtocol::Grpc)
            }
            None => Some(OtlpProtocol::Http),
            Some((_, text)) if text.eq_ignore_ascii_case("grpc") => Some(OtlpProtocol::Grpc),
            Some((_, text)) if text.eq_ignore_ascii_case("http/protobuf") => Some(OtlpProtocol::Http),
            Some((name, text)) => {
                let reason = format!("{text} is neither grpc nor http/protobuf");
                self.refuse(&name, reason)
            }
        }
    }

    /// Returns the signal's own variable, or else the one for all signals, with its name.
    fn one_of(&self, signal: &str, what: &str) -> Option<(String, String)> {
        let names = [format!("OTEL_EXPORTER_OTLP_{signal}_{what}"), format!("OTEL_EXPORTER_OTLP_{what}")];
        names.into_iter().find_map(|name| (self.variable)(&name).map(|text| (name, text)))
    }

    fn millis(&mut self, name: &str, default: u64) -> Duration {
        let given = match (self.variable)(name).map(|text| text.parse::<u64>()) {
            Some(Ok(millis)) if millis > 0 => Some(millis),
            Some(_) => self.refuse(name, format!("not a number of milliseconds above 0; {default} is used")),
            None => None,
        };
        Duration::from_millis(given.unwrap_or(default))
    }

    fn refuse<T>(&mut self, name: &str, reason: String) -> Option<T> {
        let told = Unusable { name: name.to_owned(), reason };
        if !self.unusable.contains(&told) {
            self.unusable.push(told);
        }
        None
    }
}

fn headers(text: &str) -> HashMap<String, String> {
    pairs(text).into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()
}

/// Parses `name=value,name=value`, percent-encoded.
pub(super) fn pairs(text: &str) -> Vec<(String, String)> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (decoded(name.trim()), decoded(value.trim()))).collect()
}

fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &Telemetry, variables: &[(&str, &str)]) -> (Targets, Vec<Unusable>) {
        let mut unusable = Vec::new();
        let find = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned())
        };
        let targets = targets(settings, &find, &mut unusable);
        (targets, unusable)
    }

    fn of(endpoint: &str) -> Telemetry {
        Telemetry { otlp_endpoint: Some(endpoint.to_owned()), ..Telemetry::default() }
    }

    #[test]
    fn nothing_is_sent_unless_an_endpoint_is_given_and_logs_only_when_asked_for() {
        let (targets, unusable) = read(&Telemetry::default(), &[]);
        assert!(targets.traces.is_none() && targets.metrics.is_none() && targets.logs.is_none());
        let (targets, _) = read(&of("http://collector:4317"), &[]);
        assert_eq!(targets.traces.as_ref().unwrap().endpoint, "http://collector:4317");
        assert_eq!(targets.traces, targets.metrics);
        assert_eq!((targets.logs, targets.interval), (None, Duration::from_secs(60)));
        assert_eq!(unusable, []);
        let variables = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4317"),
            ("OTEL_LOGS_EXPORTER", "otlp"),
            ("OTEL_TRACES_EXPORTER", "none"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "5000"),
        ];
        let (targets, _) = read(&Telemetry::default(), &variables);
        assert_eq!(targets.logs, targets.metrics);
        assert_eq!((targets.traces, targets.interval), (None, Duration::from_secs(5)));
        let (targets, _) = read(&of("http://c:1"), &[("OTEL_SDK_DISABLED", "TRUE")]);
        assert_eq!(targets.metrics, None);
    }

    #[test]
    fn the_default_protocol_is_http_except_on_the_port_of_grpc() {
        for (endpoint, expected) in [
            ("http://collector:4318", OtlpProtocol::Http),
            ("https://collector/otlp:4317", OtlpProtocol::Http),
            ("http://collector:4317", OtlpProtocol::Grpc),
            ("https://[::1]:4317/", OtlpProtocol::Grpc),
        ] {
            assert_eq!(read(&of(endpoint), &[]).0.traces.unwrap().protocol, expected, "{endpoint}");
        }
        let (named, _) = read(&of("http://collector:4318"), &[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]);
        assert_eq!(named.traces.unwrap().protocol, OtlpProtocol::Grpc);
    }

    #[test]
    fn a_signal_of_its_own_wins_over_the_setting_and_the_setting_over_the_variable() {
        let variables = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://variable:4317"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:4317"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20abc, x = 1"),
            ("OTEL_EXPORTER_OTLP_METRICS_TIMEOUT", "250"),
        ];
        let (targets, _) = read(&of("http://setting:4317"), &variables);
        let (traces, metrics) = (targets.traces.unwrap(), targets.metrics.unwrap());
        assert_eq!(
            (traces.endpoint.as_str(), traces.timeout),
            ("http://traces:4317", Duration::from_secs(10))
        );
        assert_eq!(
            (metrics.endpoint.as_str(), metrics.timeout),
            ("http://setting:4317", Duration::from_millis(250))
        );
        let headers = [("authorization", "Basic abc"), ("x", "1")].map(|(n, v)| (n.to_owned(), v.to_owned()));
        assert_eq!(metrics.headers, HashMap::from(headers));
        assert!(!format!("{metrics:?}").contains("abc"), "headers may be secrets");
    }

    #[test]
    fn what_cannot_be_used_is_told_once_and_costs_no_more_than_itself() {
        let (targets, unusable) = read(&of("ftp://collector:4317"), &[]);
        assert_eq!((targets.traces, unusable.len()), (None, 1));
        let variables = [("OTEL_TRACES_EXPORTER", "zipkin"), ("OTEL_METRIC_EXPORT_INTERVAL", "soon")];
        let (targets, unusable) = read(&of("http://collector:4317"), &variables);
        assert!(targets.traces.is_none() && targets.metrics.is_some());
        assert_eq!(unusable.len(), 2, "{unusable:?}");
        for endpoint in ["collector:4317", "ftp://c", "http://", ""] {
            assert!(unusable_collector(endpoint).is_some(), "{endpoint}");
        }
    }

    #[test]
    fn a_form_of_metrics_that_is_not_sent_is_reported() {
        let temporality = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE";
        let aggregation = "OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION";
        for (name, value, reports) in [
            (temporality, "delta", 1),
            (temporality, "LowMemory", 1),
            (temporality, "Cumulative", 0),
            (aggregation, "base2_exponential_bucket_histogram", 1),
        ] {
            let (targets, unusable) = read(&of("http://collector:4317"), &[(name, value)]);

            assert!(targets.metrics.is_some());
            assert_eq!(unusable.len(), reports, "{value}");
            assert_eq!(read(&Telemetry::default(), &[(name, value)]).1, [], "nothing is sent");
        }
    }

    #[test]
    fn names_are_read_in_any_case_and_exporters_as_a_list() {
        let variables = [
            ("OTEL_TRACES_EXPORTER", "OTLP"),
            ("OTEL_LOGS_EXPORTER", "console, otlp"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "GRPC"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "GZIP"),
            ("OTEL_EXPORTER_OTLP_LOGS_COMPRESSION", "snappy"),
            ("OTEL_EXPORTER_OTLP_METRICS_CLIENT_KEY", "key.pem"),
        ];

        let (targets, unusable) = read(&of("http://collector:4317"), &variables);

        assert_eq!([targets.traces.unwrap().gzip, targets.logs.unwrap().gzip], [true, false]);
        let named: Vec<_> = unusable.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(
            named,
            [
                "OTEL_EXPORTER_OTLP_METRICS_CLIENT_KEY",
                "OTEL_LOGS_EXPORTER",
                "OTEL_EXPORTER_OTLP_LOGS_COMPRESSION"
            ]
        );
    }
}
