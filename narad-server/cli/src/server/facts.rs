//! Gathers the facts for a report. Requests nothing that contains a message.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use hyper::StatusCode;
use serde::Serialize;

use crate::{
    client::{
        Client,
        model::{Topic, TopicActivity},
    },
    error::CliError,
};

const TOPICS_AT_ONCE: usize = 8;

/// Says whether a part of the report is known, and if not, why.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Known {
    /// It is known.
    Yes,
    /// It is unknown, for this reason.
    Not(String),
}

/// The facts about a broker.
#[derive(Debug, Serialize)]
pub(super) struct Facts {
    pub(super) command_version: &'static str,
    pub(super) server_version: Option<String>,
    pub(super) node: Option<String>,
    pub(super) alive: bool,
    /// `ready`, or the reason why it is not.
    pub(super) ready: String,
    #[serde(skip)]
    is_ready: bool,
    pub(super) degraded: Vec<String>,
    pub(super) partitions: u64,
    pub(super) topic_bytes: u64,
    /// False if the size and the lag leave out partitions that could not be read.
    pub(super) totals_complete: bool,
    /// The sum of the topics' lags; unknown if no topic reports one.
    pub(super) lag_messages: Option<u64>,
    /// Present, as false, if that is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lag_exact: Option<bool>,
    /// Says if the following fields are known.
    pub(super) metrics: Known,
    pub(super) available_bytes: Option<u64>,
    pub(super) backlog_records: Option<u64>,
    #[serde(rename = "wal_failed")]
    pub(super) journal_failed: Option<bool>,
    pub(super) requests_in_flight: Option<u64>,
    /// `None` if the broker has no bucket, or its metrics are unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bucket: Option<BucketFacts>,
    /// Failures since the start, by component and kind.
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) topics: Vec<TopicFacts>,
}

/// The speed and the backlog of writes to the bucket.
#[derive(Debug, Serialize)]
pub(super) struct BucketFacts {
    /// The bytes of all files that the bucket keeps.
    pub(super) kept_bytes: u64,
    /// How long a write has taken on average.
    pub(super) write_ms: f64,
    /// Bytes that the bucket does not have yet.
    pub(super) waiting_bytes: u64,
    /// How long the bucket has been unresponsive; 0 if it responds.
    pub(super) away_seconds: u64,
}

impl BucketFacts {
    fn of(metrics: &str) -> Option<Self> {
        let writes = number(metrics, "narad_bucket_writes_total")?;
        let seconds = number(metrics, "narad_bucket_write_seconds_total")?;
        Some(Self {
            kept_bytes: gauge(metrics, "narad_bucket_kept_bytes")?,
            write_ms: seconds * 1000.0 / writes.max(1.0),
            waiting_bytes: gauge(metrics, "narad_bucket_waiting_bytes")?,
            away_seconds: gauge(metrics, "narad_bucket_away_seconds")?,
        })
    }
}

/// The facts about a topic.
#[derive(Debug, Serialize)]
pub(super) struct TopicFacts {
    pub(super) name: String,
    pub(super) partitions: u32,
    pub(super) retention_ms: u64,
    pub(super) segments: Option<u64>,
    /// The number of stored messages, consumed or not.
    pub(super) messages: Option<u64>,
    /// Present, as false, if that is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) messages_exact: Option<bool>,
    /// The lag of its slowest group.
    pub(super) lag_messages: Option<u64>,
    /// Present, as false, if that is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lag_exact: Option<bool>,
    pub(super) size_bytes: Option<u64>,
    /// True if the numbers cover all partitions.
    #[serde(skip)]
    is_complete: bool,
    /// Partitions with problems, and their condition.
    pub(super) not_ok: Vec<String>,
}

impl Facts {
    /// Asks the broker.
    ///
    /// # Errors
    /// The broker cannot be reached. Refused requests only leave facts unknown.
    pub(super) async fn gather(client: &Client) -> Result<Self, CliError> {
        let alive = client.is_alive().await?;
        let (ready, is_ready, degraded) = match client.readiness().await {
            Ok(readiness) => (readiness.status, true, readiness.degraded),
            Err(error) => (error.to_string(), false, Vec::new()),
        };
        let member = client.members().await.ok().and_then(|members| members.members.into_iter().next());
        let (server_version, node) = member.map_or((None, None), |one| (one.version, Some(one.id)));
        let activity = client.activity().await.map(|activity| activity.topics).unwrap_or_default();
        let activity: BTreeMap<_, _> = activity.iter().map(|topic| (topic.name.as_str(), topic)).collect();
        let mut topics = Vec::new();
        let describe = |topic: Topic| async { (client.topic(&topic.name, None).await, topic) };
        let mut answers = stream::iter(client.all_topics().await?).map(describe).buffered(TOPICS_AT_ONCE);
        while let Some((answer, topic)) = answers.next().await {
            match answer {
                Ok(described) => {
                    topics.push(TopicFacts::new(described, activity.get(topic.name.as_str()).copied()))
                }
                // The topic was deleted meanwhile.
                Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {}
                Err(error) => {
                    let mut listed = TopicFacts::new(topic, None);
                    listed.not_ok.push(error.to_string());
                    topics.push(listed);
                }
            }
        }
        let (metrics, text) = match client.metrics().await {
            Ok(text) => (Known::Yes, text),
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
                let elsewhere = "served elsewhere: see http.metrics_addr of the broker".to_owned();
                (Known::Not(elsewhere), String::new())
            }
            Err(error) => (Known::Not(error.to_string()), String::new()),
        };
        Ok(Self {
            command_version: env!("CARGO_PKG_VERSION"),
            server_version,
            node,
            alive,
            ready,
            is_ready,
            degraded,
            partitions: topics.iter().map(|topic| u64::from(topic.partitions)).sum(),
            topic_bytes: topics.iter().filter_map(|topic| topic.size_bytes).sum(),
            totals_complete: topics.iter().all(|topic| topic.is_complete),
            lag_messages: sum(topics.iter().map(|topic| topic.lag_messages)),
            lag_exact: topics.iter().find_map(|topic| topic.lag_exact),
            metrics,
            available_bytes: gauge(&text, "narad_data_dir_available_bytes"),
            backlog_records: gauge(&text, "narad_ingress_dispatch_backlog_records"),
            journal_failed: gauge(&text, "narad_ingress_wal_failed").map(|failed| failed != 0),
            requests_in_flight: gauge(&text, "narad_http_requests_in_flight"),
            bucket: BucketFacts::of(&text),
            errors: errors(&text),
            topics,
        })
    }

    /// Returns true if everything works.
    pub(super) fn is_well(&self) -> bool {
        self.alive && self.is_ready && self.degraded.is_empty()
    }
}

impl TopicFacts {
    fn new(topic: Topic, activity: Option<&TopicActivity>) -> Self {
        let stats = &topic.partition_stats;
        let lag_messages = activity.and_then(|activity| activity.lag_messages);
        let not_ok = stats.iter().filter_map(|one| {
            let status = one.status.as_deref().filter(|status| *status != "ok")?;
            Some(format!("{} {status}", one.index))
        });
        Self {
            partitions: topic.partitions,
            retention_ms: topic.retention_ms,
            segments: sum(stats.iter().map(|one| one.segments)),
            messages: sum(stats.iter().map(|one| one.messages)),
            messages_exact: stats.iter().filter_map(|one| one.messages_exact).find(|is_exact| !is_exact),
            lag_messages,
            lag_exact: activity.and_then(|activity| activity.lag_exact),
            size_bytes: sum(stats.iter().map(|one| one.size_bytes)),
            is_complete: lag_messages.is_some() && stats.iter().all(|one| one.high_watermark.is_some()),
            not_ok: not_ok.collect(),
            name: topic.name,
        }
    }
}

/// Sums the known numbers. Returns `None` if there are numbers but none is known.
fn sum(numbers: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    let numbers: Vec<Option<u64>> = numbers.collect();
    (numbers.is_empty() || numbers.iter().any(Option::is_some)).then(|| numbers.into_iter().flatten().sum())
}

/// Returns the value of a metric without labels.
fn number(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.trim().parse().ok()
}

/// Like [`number`], truncated to an integer.
fn gauge(text: &str, name: &str) -> Option<u64> {
    number(text, name).map(|value| value as u64)
}

/// Reads error counts by component and kind, from lines such as `narad_errors_total{component="storage",kind="open"}
/// 3`.
fn errors(text: &str) -> BTreeMap<String, u64> {
    let mut errors = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("narad_errors_total{")) {
        let Some((labels, count)) = line.rsplit_once("} ") else { continue };
        let values: Vec<&str> = labels.split('"').skip(1).step_by(2).collect();
        if let Ok(count) = count.trim().parse() {
            errors.insert(values.join(" "), count);
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_from_the_metrics() {
        let text = "# TYPE narad_up gauge\nnarad_up_total 3\nnarad_up 7\nnarad_big 1e3\n\
                    narad_errors_total{component=\"storage\",kind=\"open\"} 3\n";
        assert_eq!(
            (gauge(text, "narad_up"), gauge(text, "narad_big"), gauge(text, "narad_no")),
            (Some(7), Some(1000), None)
        );
        assert_eq!(errors(text), BTreeMap::from([("storage open".to_owned(), 3)]));
    }

    #[test]
    fn a_fact_that_is_not_reported_is_unknown_and_not_zero() {
        assert_eq!(sum([Some(2), None, Some(3)].into_iter()), Some(5));
        assert_eq!(sum([None, None].into_iter()), None);
        assert_eq!(sum(std::iter::empty()), Some(0));
    }
}
