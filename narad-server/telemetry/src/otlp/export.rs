//! Starts and stops the tasks that send to the collector.

use std::{sync::Arc, time::Duration};

use narad_core::{internal::trace::set_sampler, metrics::series::Source};
use opentelemetry::KeyValue;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_sdk::Resource;
use prost::Message;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, MissedTickBehavior, interval_at, timeout_at},
};
use tracing::Subscriber;
use tracing_subscriber::{Layer, registry::LookupSpan};

use super::{
    Targets, Unusable,
    gate::Gate,
    logs,
    queue::{self, ended},
    requests::encoded,
    series::Writer,
    settings::{Signal, Target, pairs},
    traces,
    transport::Transport,
};

/// The tasks that send telemetry. Without a [`shutdown`](Self::shutdown), they end with the process and lose what is
/// queued.
#[derive(Debug)]
pub(crate) struct Otlp {
    pub(super) resource: Resource,
    pub(super) metrics: Option<Target>,
    pub(super) interval: Duration,
    /// `None` if no traces are sent.
    sampler: Option<Arc<traces::Sampler>>,
    ending: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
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
        let mut otlp = Self {
            resource,
            metrics: targets.metrics,
            interval: targets.interval,
            sampler: None,
            ending: watch::Sender::new(false),
            tasks: Vec::new(),
        };
        let mut layers: Layers<S> = Vec::new();
        if let Some(target) = &targets.traces {
            match Transport::new(Signal::Traces, target) {
                Ok(transport) => layers.push(otlp.trace(transport)),
                Err(reason) => unusable.push(Unusable { name: "traces over OTLP".to_owned(), reason }),
            }
        }
        if let Some(target) = &targets.logs {
            match Transport::new(Signal::Logs, target) {
                Ok(transport) => layers.push(otlp.log(transport)),
                Err(reason) => unusable.push(Unusable { name: "logs over OTLP".to_owned(), reason }),
            }
        }
        (otlp, layers)
    }

    fn trace<S>(&mut self, transport: Transport) -> Box<dyn Layer<S> + Send + Sync>
    where
        S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
    {
        let gate = Gate::new();
        let sampler = Arc::clone(self.sampler.insert(Arc::default()));
        let (layer, spans) = traces::layer(sampler, gate.clone());
        let resource = encodable(self.attributes());
        let want = move |more| gate.set(more);
        let ending = self.ending.subscribe();
        self.tasks.push(tokio::spawn(async move {
            let send = |batch: Vec<_>| transport.deliver(traces::requests(&batch, &resource), &ending);
            queue::send_all(spans, ending.clone(), want, send).await;
        }));
        layer
    }

    fn log<S>(&mut self, transport: Transport) -> Box<dyn Layer<S> + Send + Sync>
    where
        S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
    {
        let (layer, events) = logs::layer(&self.resource);
        let resource = self.attributes();
        let ending = self.ending.subscribe();
        self.tasks.push(tokio::spawn(async move {
            let send = |batch: Vec<_>| transport.deliver(encoded(logs::request(&batch, &resource)), &ending);
            queue::send_all(events, ending.clone(), |_| {}, send).await;
        }));
        layer
    }

    /// Lets requests ask the sampler before they create a span. Call it once the layers are those of the process.
    pub(crate) fn sample_requests(&self) {
        let Some(sampler) = self.sampler.clone() else { return };
        set_sampler(Box::new(move |parent| {
            let (trace_id, is_sampled) = sampler.decide(parent);
            is_sampled.then_some(trace_id)
        }));
    }

    /// Sends the metrics of `source` at regular intervals and once at the end.
    pub(crate) fn send_series(&mut self, source: Arc<dyn Source>) {
        let Some(target) = self.metrics.take() else { return };
        let transport = match Transport::new(Signal::Metrics, &target) {
            Ok(transport) => transport,
            Err(reason) => return warn_of(&[Unusable { name: "metrics over OTLP".to_owned(), reason }]),
        };
        let writer = Writer::new(encodable(self.attributes()));
        let (mut ending, every) = (self.ending.subscribe(), self.interval);
        self.tasks.push(tokio::spawn(async move {
            let mut ticks = interval_at(Instant::now() + every, every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                let last = tokio::select! {
                    _ = ticks.tick() => false,
                    () = ended(&mut ending) => true,
                };
                let requests = writer.requests(&source.collect().await);
                let requests = requests.into_iter().map(|request| request.encode_to_vec().into()).collect();
                if !transport.deliver(requests, &ending).await || last {
                    return;
                }
            }
        }));
    }

    /// Sends what is queued, until `deadline` at the latest.
    pub(crate) async fn shutdown(self, deadline: Instant) {
        self.ending.send_replace(true);
        for mut task in self.tasks {
            if timeout_at(deadline, &mut task).await.is_err() {
                task.abort();
            }
        }
    }

    fn attributes(&self) -> ResourceAttributesWithSchema {
        (&self.resource).into()
    }
}

/// Converts the resource for the requests of spans and metrics.
fn encodable(attributes: ResourceAttributesWithSchema) -> opentelemetry_proto::tonic::resource::v1::Resource {
    opentelemetry_proto::tonic::resource::v1::Resource {
        attributes: attributes.attributes.0,
        ..Default::default()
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
