//! Starts and stops what sends to the collector.

use std::{sync::Arc, time::Duration};

use narad_core::internal::metrics::series::Source;
use narad_tls::innermost;
use opentelemetry::KeyValue;
use opentelemetry_sdk::{Resource, logs::SdkLoggerProvider, trace::SdkTracerProvider};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, MissedTickBehavior, interval_at, timeout_at},
};
use tracing::Subscriber;
use tracing_subscriber::{Layer, registry::LookupSpan};

use super::{
    Targets, Unusable,
    connection::Connection,
    exporters, logs,
    series::Writer,
    settings::{Target, pairs},
    traces,
};

/// What sends telemetry. Without a [`shutdown`](Self::shutdown), it ends with the process and loses what is queued.
#[derive(Debug)]
pub(crate) struct Otlp {
    resource: Resource,
    metrics: Option<Target>,
    interval: Duration,
    traces: Option<SdkTracerProvider>,
    logs: Option<SdkLoggerProvider>,
    /// The task that sends metrics. It makes its last send once the sender is dropped.
    series: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// The layers of a subscriber.
pub(crate) type Layers<S> = Vec<Box<dyn Layer<S> + Send + Sync>>;

impl Otlp {
    /// Starts to send what the layers collect. Must be called within a tokio runtime.
    pub(crate) fn start<S>(targets: Targets, node: &str, unusable: &mut Vec<Unusable>) -> (Self, Layers<S>)
    where
        S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
    {
        let resource = resource(node);
        let mut refuse =
            |name: &str, reason| unusable.push(Unusable { name: format!("{name} over OTLP"), reason });
        let traces = targets.traces.and_then(|target| {
            let exporter = exporters::spans(&target).map_err(|reason| refuse("traces", reason)).ok()?;
            Some(traces::provider(exporter, resource.clone()))
        });
        let logs = targets.logs.and_then(|target| {
            let exporter = exporters::logs(&target).map_err(|reason| refuse("logs", reason)).ok()?;
            Some(
                SdkLoggerProvider::builder()
                    .with_log_processor(logs::Timed)
                    .with_batch_exporter(exporter)
                    .with_resource(resource.clone())
                    .build(),
            )
        });
        let layers = traces.iter().map(traces::layer).chain(logs.iter().map(logs::layer)).collect();
        (
            Self {
                resource,
                metrics: targets.metrics,
                interval: targets.interval,
                traces,
                logs,
                series: None,
            },
            layers,
        )
    }

    /// Lets requests ask the sampler before they create a span. Call it once the layers are those of the process.
    pub(crate) fn sample_requests(&self) {
        if self.traces.is_some() {
            traces::sample_requests();
        }
    }

    /// Sends the metrics of `source` at regular intervals and once at the end.
    pub(crate) fn send_series(&mut self, source: Arc<dyn Source>) {
        let Some(target) = self.metrics.take() else { return };
        let connection = match Connection::new(&target) {
            Ok(connection) => connection,
            Err(reason) => return warn_of(&[Unusable { name: "metrics over OTLP".to_owned(), reason }]),
        };
        let writer = Writer::new(&self.resource);
        let mut ticks = interval_at(Instant::now() + self.interval, self.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (end, mut ended) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut is_last = false;
            while !is_last {
                tokio::select! {
                    _ = ticks.tick() => {}
                    _ = &mut ended => is_last = true,
                }
                for request in writer.requests(&source.collect().await) {
                    let sent = connection.send(&target, request).await;
                    exporters::report("export_metrics", sent.map_err(|error| innermost(&*error).to_string()));
                }
            }
        });
        self.series = Some((end, task));
    }

    /// Sends what is queued, until `deadline` at the latest.
    pub(crate) async fn shutdown(self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        let traces = self.traces.map(|traces| spawn_blocking(move || _ = traces.shutdown_with_timeout(left)));
        let logs = self.logs.map(|logs| spawn_blocking(move || _ = logs.shutdown_with_timeout(left)));
        let series = self.series.map(|(_end, task)| task);
        for mut task in [traces, logs, series].into_iter().flatten() {
            if timeout_at(deadline, &mut task).await.is_err() {
                task.abort();
            }
        }
    }
}

/// Logs the settings that cannot be used. Their telemetry is not sent.
pub(crate) fn warn_of(unusable: &[Unusable]) {
    for Unusable { name, reason } in unusable {
        tracing::error!(path = %name, %reason, "this setting of telemetry cannot be used");
    }
}

/// Describes this process to the collector. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` take precedence.
fn resource(node: &str) -> Resource {
    let ours = [
        KeyValue::new("service.name", "narad"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", node.to_owned()),
        KeyValue::new("telemetry.sdk.name", "opentelemetry"),
        KeyValue::new("telemetry.sdk.language", "rust"),
    ];
    // The SDK's detector does not decode percent signs.
    let given = pairs(&std::env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default());
    let given = given.into_iter().map(|(name, value)| KeyValue::new(name, value));
    let resource = Resource::builder_empty().with_attributes(ours).with_attributes(given);
    match std::env::var("OTEL_SERVICE_NAME") {
        Ok(name) if !name.is_empty() => resource.with_service_name(name).build(),
        _ => resource.build(),
    }
}
