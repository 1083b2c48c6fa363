//! The text format of Prometheus.

use std::time::Duration;

use narad_core::internal::metrics::{
    HistogramSnapshot,
    series::{Families, Kind, Sample, Value},
};
use prometheus::{TextEncoder, proto};

/// The content type of `/metrics`.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Writes every series as `/metrics` shows it.
pub fn metrics_text(families: &Families) -> String {
    let mut text = String::new();
    for (metric, samples) in families.iter() {
        let mut family = proto::MetricFamily::default();
        family.set_name(metric.name.to_owned());
        family.set_help(metric.help.to_owned());
        family.set_field_type(match metric.kind {
            Kind::Counter => proto::MetricType::COUNTER,
            Kind::Gauge => proto::MetricType::GAUGE,
            Kind::Histogram => proto::MetricType::HISTOGRAM,
        });
        family.set_metric(samples.iter().map(series).collect());
        // The encoder refuses only a metric without a series, which has nothing to show.
        _ = TextEncoder.encode_utf8(&[family], &mut text);
    }
    text
}

fn series(sample: &Sample) -> proto::Metric {
    let labels = sample.labels.iter().map(|(name, value)| {
        let mut label = proto::LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(value.to_owned());
        label
    });
    let mut series = proto::Metric::from_label(labels.collect());
    let number = match &sample.value {
        Value::Integer(number) => *number as f64,
        Value::Float(number) => *number,
        Value::Histogram(durations) => {
            series.set_histogram(histogram(durations));
            return series;
        }
    };
    // The encoder reads the one that the metric's kind names.
    let mut counter = proto::Counter::default();
    counter.set_value(number);
    series.set_counter(counter);
    let mut gauge = proto::Gauge::default();
    gauge.set_value(number);
    series.set_gauge(gauge);
    series
}

fn histogram(durations: &HistogramSnapshot) -> proto::Histogram {
    let seconds = |nanos| Duration::from_nanos(nanos).div_duration_f64(Duration::from_secs(1));
    let mut so_far = 0;
    let buckets = durations.bounds.iter().zip(&durations.counts).map(|(bound, count)| {
        so_far += count;
        let mut bucket = proto::Bucket::default();
        bucket.set_upper_bound(seconds(*bound));
        bucket.set_cumulative_count(so_far);
        bucket
    });
    let mut histogram = proto::Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_sum(seconds(durations.sum_nanos));
    histogram.set_sample_count(durations.count());
    histogram
}

#[cfg(test)]
mod tests {
    use narad_core::internal::metrics::{
        Histogram,
        series::{Labels, Metric},
    };

    use super::*;

    const PRODUCED: Metric =
        Metric { name: "narad_messages_produced_total", kind: Kind::Counter, help: "Messages." };
    const BOOT: Metric = Metric { name: "narad_boot_duration_seconds", kind: Kind::Gauge, help: "A start." };
    const WAIT: Metric = Metric { name: "narad_consume_wait_seconds", kind: Kind::Histogram, help: "Waits." };

    #[test]
    fn samples_of_a_metric_stand_together_and_labels_are_escaped() {
        let mut families = Families::default();
        families.add(PRODUCED, &Labels::new([("topic", "x"), ("partition", "0")]), 1u64);
        families.add(BOOT, &Labels::none(), Duration::from_millis(2500));
        families.add(PRODUCED, &Labels::new([("topic", "q\"\\\n")]), 3u64);
        let text = metrics_text(&families);
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with("# HELP")).collect();
        assert_eq!(
            samples,
            [
                "# TYPE narad_boot_duration_seconds gauge",
                "narad_boot_duration_seconds 2.5",
                "# TYPE narad_messages_produced_total counter",
                "narad_messages_produced_total{topic=\"x\",partition=\"0\"} 1",
                "narad_messages_produced_total{topic=\"q\\\"\\\\\\n\"} 3",
            ]
        );
    }

    #[test]
    fn a_histogram_adds_its_buckets_up_in_seconds() {
        let durations = Histogram::new(&[1_000_000, 2_500_000_000]);
        for millis in [1, 2, 3, 9000] {
            durations.observe(Duration::from_millis(millis));
        }
        let mut families = Families::default();
        families.add(WAIT, &Labels::new([("topic", "t")]), durations.snapshot().unwrap());
        let text = metrics_text(&families);
        let samples: Vec<_> = text.lines().skip(2).collect();
        assert_eq!(
            samples,
            [
                "narad_consume_wait_seconds_bucket{topic=\"t\",le=\"0.001\"} 1",
                "narad_consume_wait_seconds_bucket{topic=\"t\",le=\"2.5\"} 3",
                "narad_consume_wait_seconds_bucket{topic=\"t\",le=\"+Inf\"} 4",
                "narad_consume_wait_seconds_sum{topic=\"t\"} 9.006",
                "narad_consume_wait_seconds_count{topic=\"t\"} 4",
            ]
        );
    }
}
