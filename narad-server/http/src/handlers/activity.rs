//! `/v1/activity`: the activity of each topic in the last hour.

use axum::{
    Extension, Json,
    response::{IntoResponse, Response},
};
use narad_broker::{ActivitySample, Session, TopicActivity};
use schemars::JsonSchema;
use serde::Serialize;

use super::groups::exact_field;
use crate::{ApiError, requests::params::Query};

/// The recent activity of all topics.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Activity<'a> {
    /// The broker's time, in Unix milliseconds.
    now: i64,
    /// When the samples were taken, in Unix milliseconds. The broker takes one every 30 seconds and keeps them for an
    /// hour.
    times: &'a [i64],
    /// The topics, by name.
    topics: Vec<ActivityOfTopic<'a>>,
}

/// What a topic did lately. The lists have one number for each of `times`, and are absent if all of them are 0.
#[derive(Serialize, JsonSchema)]
struct ActivityOfTopic<'a> {
    name: &'a str,
    /// Messages produced since the broker started.
    produced_total: u64,
    /// Messages given to consumers since the broker started, repeats included.
    consumed_total: u64,
    /// The lag of the slowest group, over all partitions. Absent if that is not known now.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_messages: Option<u64>,
    /// Present, as false, if `lag_messages` is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_exact: Option<bool>,
    /// Messages produced since the previous sample.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    produced: Vec<u64>,
    /// Messages given to consumers since the previous sample.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consumed: Vec<u64>,
    /// `lag_messages` at each sample.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lag: Vec<u64>,
    /// Those of `times` at which the lag was not known. `lag` repeats the number before there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lag_unknown_at: Vec<i64>,
}

impl<'a> ActivityOfTopic<'a> {
    fn new(activity: &'a TopicActivity, times: &[i64]) -> Self {
        let list = |number: fn(&ActivitySample) -> u64| {
            let numbers: Vec<u64> = activity.samples.iter().map(number).collect();
            if numbers.iter().all(|number| *number == 0) { Vec::new() } else { numbers }
        };
        let unknown = activity.samples.iter().zip(times).filter(|(sample, _)| sample.is_lag_unknown);
        Self {
            name: &activity.topic,
            produced_total: activity.produced,
            consumed_total: activity.consumed,
            lag_messages: activity.lag,
            lag_exact: exact_field(activity.is_lag_exact),
            produced: list(|sample| sample.produced),
            consumed: list(|sample| sample.consumed),
            lag: list(|sample| sample.lag),
            lag_unknown_at: unknown.map(|(_, time)| *time).collect(),
        }
    }
}

pub(crate) async fn list(Extension(session): Extension<Session>, query: Query) -> Result<Response, ApiError> {
    let since = query.number("since", i64::MAX.unsigned_abs())?.unwrap_or(0);
    let activity = session.activity(i64::try_from(since).unwrap_or(i64::MAX)).await;
    let topics = activity.topics.iter().map(|topic| ActivityOfTopic::new(topic, &activity.times)).collect();
    Ok(Json(Activity { now: activity.now, times: &activity.times, topics }).into_response())
}
