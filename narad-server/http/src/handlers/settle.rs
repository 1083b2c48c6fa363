//! `/ack`: acknowledges, renews, gives back or rejects one lease or up to a hundred.

use std::time::Duration;

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{Consumer, LONGEST_LEASE, Session};
use narad_queue::leases::{Receipt, Settle};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::groups;
use crate::{
    ApiError,
    requests::params::{NamePath, Query, optional_json_body},
};

/// The maximum number of handles in one request.
const MAX_HANDLES: usize = 100;

#[derive(Deserialize, Default, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AckBody {
    #[schemars(length(min = 1, max = MAX_HANDLES))]
    receipt_handles: Option<Vec<String>>,
}

/// The outcome for one handle of a batch.
#[derive(Clone, Serialize, JsonSchema)]
#[schemars(rename = "AckOutcome")]
struct Outcome {
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Outcome {
    fn of(settled: Result<(), ApiError>) -> Self {
        match settled {
            Ok(()) => Self { status: StatusCode::NO_CONTENT.as_u16(), error: None },
            Err(error) => Self { status: error.status.as_u16(), error: Some(error.message) },
        }
    }
}

/// The outcomes, in the order of the handles.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "AckResults")]
pub(crate) struct Results {
    results: Vec<Outcome>,
}

pub(crate) async fn settle(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    query: Query,
    body: Bytes,
) -> Result<Response, ApiError> {
    let mut consumer = session.consumer(&topic)?;
    if let Some((name, start)) = groups::of_query(&query)? {
        consumer = consumer.in_group(name, start);
    }
    let verb = verb(&query)?;
    let body: AckBody = optional_json_body(&body)?;
    match (query.text("receipt_handle")?, body.receipt_handles) {
        (Some(_), Some(_)) => Err(ApiError::bad_request("receipt_handle: not together with receipt_handles")),
        (None, None) => Err(ApiError::bad_request("receipt_handle: missing")),
        (Some(handle), None) => {
            match verb {
                Verb::Settle(how) => consumer.settle(receipt(handle)?, how).await?,
                Verb::Fail(after, reason) => {
                    let outcomes = Box::pin(consumer.fail_each(&[receipt(handle)?], after, reason)).await?;
                    outcomes.into_iter().collect::<Result<(), _>>()?;
                }
                Verb::Reject(reason) => Box::pin(consumer.reject(receipt(handle)?, reason)).await?,
            }
            Ok(StatusCode::NO_CONTENT.into_response())
        }
        (None, Some(handles)) => {
            if !(1..=MAX_HANDLES).contains(&handles.len()) {
                let message = format!("receipt_handles: 1 to {MAX_HANDLES}, not {}", handles.len());
                session.log_refusal("size", &message);
                return Err(ApiError::bad_request(message));
            }
            // If the topic does not exist, the request fails as a whole, and not each handle.
            consumer.topic().await?;
            let results = Box::pin(many(&consumer, &handles, verb)).await;
            Ok(Json(Results { results }).into_response())
        }
    }
}

/// What to do with a lease.
#[derive(Clone, Copy)]
enum Verb<'a> {
    Settle(Settle),
    /// Gives the message back for this time. If that makes it a dead letter, it has this reason.
    Fail(Duration, &'a str),
    /// Moves the message to the dead-letter topic, for this reason.
    Reject(Option<&'a str>),
}

fn verb(query: &Query) -> Result<Verb<'_>, ApiError> {
    let refused = |message: String| Err(ApiError::bad_request(message));
    let (extend, reason) = (query.text("extend")?, query.text("reason")?.filter(|reason| !reason.is_empty()));
    let pause = query.duration("retry_after", Duration::ZERO, LONGEST_LEASE)?;
    let (rejects, is_untouched) = (query.is_true("reject")?, query.is_true("untouched")?);
    if is_untouched && (extend != Some("0") || pause.is_some()) {
        return refused(
            "untouched: needs extend=0, which gives the lease back, and no retry_after".to_owned(),
        );
    }
    if rejects {
        return match (extend, pause) {
            (Some(_), _) => refused("extend: not together with reject".to_owned()),
            (_, Some(_)) => refused("retry_after: not together with reject".to_owned()),
            (None, None) => Ok(Verb::Reject(reason)),
        };
    }
    if let Some(reason) = reason {
        if extend != Some("0") || is_untouched {
            return refused("reason: needs reject=true, or extend=0 without untouched".to_owned());
        }
        return Ok(Verb::Fail(pause.unwrap_or_default(), reason));
    }
    Ok(Verb::Settle(match (extend, pause) {
        (None | Some("false"), None) => Settle::Ack,
        (Some("true" | "1"), None) => Settle::Extend,
        (Some("0"), _) if is_untouched => Settle::Undelivered,
        (Some("0"), pause) => Settle::Release { after: pause.unwrap_or_default() },
        (None | Some("false" | "true" | "1"), Some(_)) => {
            return refused("retry_after: needs extend=0, which gives the lease back".to_owned());
        }
        (Some(other), _) => {
            return refused(format!(
                "extend: \"{other}\" is neither true, 1 (renew), 0 (give back) nor false"
            ));
        }
    }))
}

async fn many(consumer: &Consumer<'_>, handles: &[String], verb: Verb<'_>) -> Vec<Outcome> {
    let parsed: Vec<_> = handles.iter().map(|handle| receipt(handle)).collect();
    let receipts: Vec<Receipt> = parsed.iter().flatten().copied().collect();
    let settled = match verb {
        Verb::Settle(how) => consumer.settle_each(&receipts, how).await,
        Verb::Fail(after, reason) => consumer.fail_each(&receipts, after, reason).await,
        Verb::Reject(reason) => consumer.reject_each(&receipts, reason).await,
    };
    let mut outcomes = match settled {
        Ok(each) => each.into_iter().map(|one| Outcome::of(one.map_err(Into::into))).collect(),
        Err(error) => vec![Outcome::of(Err(error.into())); receipts.len()],
    }
    .into_iter();
    let outcome = |parsed| match parsed {
        Ok(_) => outcomes.next(),
        Err(error) => Some(Outcome::of(Err(error))),
    };
    parsed.into_iter().filter_map(outcome).collect()
}

fn receipt(handle: &str) -> Result<Receipt, ApiError> {
    handle.parse().map_err(|_| {
        ApiError::bad_request(format!("receipt_handle: \"{handle}\" is not partition:offset:nonce"))
    })
}
