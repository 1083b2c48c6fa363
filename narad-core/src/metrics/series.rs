//! A point-in-time snapshot of all metrics. `/metrics` returns them as text, and OTLP sends them.
//!
//! Each component keeps its own counters, and returns them when asked. A series exists as long as the thing it
//! describes; nothing here stores one.

use std::{collections::BTreeMap, pin::Pin, sync::Arc, time::Duration};

use super::HistogramSnapshot;

/// A source of series.
pub trait Source: Send + Sync + 'static {
    /// Collects the current value of every series.
    fn collect(&self) -> Pin<Box<dyn Future<Output = Families> + Send + '_>>;
}

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A number that only grows.
    Counter,
    /// A number that goes up and down.
    Gauge,
    /// Durations, counted by upper bound, in seconds.
    Histogram,
}

/// A metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// Its name in Prometheus.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Its description, in one line.
    pub help: &'static str,
}

/// Failures by component and kind, of the engine and of programs built on it.
pub const ERRORS: Metric =
    Metric { name: "narad_errors_total", kind: Kind::Counter, help: "Failures by component and kind." };

/// Labels and their values, in output order. Cheap to clone, so all series of a partition can share them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Labels(Arc<[(&'static str, Arc<str>)]>);

/// The value of a series.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A whole number.
    Integer(u64),
    /// A fraction, for example a number of seconds.
    Float(f64),
    /// Durations.
    Histogram(HistogramSnapshot),
}

/// One series.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// Its labels.
    pub labels: Labels,
    /// Its value.
    pub value: Value,
}

/// The series of all metrics, by the metric's name.
#[derive(Debug, Default)]
pub struct Families(BTreeMap<&'static str, (Metric, Vec<Sample>)>);

impl Labels {
    /// Creates labels.
    pub fn new<const N: usize>(labels: [(&'static str, &str); N]) -> Self {
        Self(labels.into_iter().map(|(label, value)| (label, Arc::from(value))).collect())
    }

    /// Creates labels with shared values.
    pub fn shared<const N: usize>(labels: [(&'static str, &Arc<str>); N]) -> Self {
        Self(labels.into_iter().map(|(label, value)| (label, Arc::clone(value))).collect())
    }

    /// Returns an empty set of labels.
    pub fn none() -> Self {
        Self::new([])
    }

    /// Returns each label with its value.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(label, value)| (*label, &**value))
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Integer(number)
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Integer(u64::try_from(number).unwrap_or(u64::MAX))
    }
}

impl From<Duration> for Value {
    fn from(duration: Duration) -> Self {
        Self::Float(duration.as_secs_f64())
    }
}

impl From<HistogramSnapshot> for Value {
    fn from(durations: HistogramSnapshot) -> Self {
        Self::Histogram(durations)
    }
}

impl Families {
    /// Adds a series. The caller must not add two with equal labels.
    pub fn add(&mut self, metric: Metric, labels: &Labels, value: impl Into<Value>) {
        let value = value.into();
        debug_assert_eq!(
            matches!(value, Value::Histogram(_)),
            metric.kind == Kind::Histogram,
            "{} is no such metric",
            metric.name
        );
        let (_, samples) = self.0.entry(metric.name).or_insert_with(|| (metric, Vec::new()));
        samples.push(Sample { labels: labels.clone(), value });
    }

    /// Adds a series if it has a value.
    pub fn add_known(&mut self, metric: Metric, labels: &Labels, value: Option<impl Into<Value>>) {
        if let Some(value) = value {
            self.add(metric, labels, value);
        }
    }

    /// Returns each metric that has series, by name.
    pub fn iter(&self) -> impl Iterator<Item = (Metric, &[Sample])> {
        self.0.values().map(|(metric, samples)| (*metric, samples.as_slice()))
    }
}
