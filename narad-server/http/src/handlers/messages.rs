//! The handlers that produce one message and consume messages by lease.

use std::time::Duration;

use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{
    BrokerError, Consumer, DeliverTime, GroupStart, LONGEST_LEASE, Message, Offset, Producer, SHORTEST_LEASE,
    Session,
};
use narad_core::{
    error::ParseError,
    units::duration::{self, WithUnits},
};
use narad_queue::leases::{Consume, Delivery, Settle};
use smallvec::SmallVec;

use super::{
    append, groups,
    message_json::{Lease, Object},
    message_list::{self, List},
    replay, stored,
};
use crate::{
    ApiError, App, Link,
    requests::{
        form::Form,
        headers,
        idempotency::idempotency_key,
        params::{NamePath, Query},
    },
};

const WAIT_CLAMPED: HeaderName = HeaderName::from_static("x-narad-wait-clamped");
/// The maximum number of messages in one consume.
const MAX_MESSAGES: u64 = 100;

pub(crate) async fn produce(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    uri: Uri,
    query: Query,
    request: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (producer, message) = begin_produce(&session, &topic, &uri, &query, &request, body)?;
    message.send(&producer).await
}

/// The message of a request, and the offset that it must get.
pub(crate) struct Outgoing {
    message: Message,
    expected: Option<Offset>,
}

impl Outgoing {
    /// Stores the message, and returns the answer.
    pub(crate) async fn send(self, producer: &Producer<'_>) -> Result<Response, ApiError> {
        if let Some(expected) = self.expected {
            return Box::pin(append::append(producer, expected, vec![self.message], false)).await;
        }
        let places = producer.send([self.message]).await.map_err(BrokerError::without_index)?;
        Ok(stored::of_message(places.first()))
    }
}

/// Returns the producer and the message of a request.
pub(crate) fn begin_produce<'a>(
    session: &'a Session,
    topic: &'a str,
    uri: &Uri,
    query: &Query,
    request: &HeaderMap,
    body: Bytes,
) -> Result<(Producer<'a>, Outgoing), ApiError> {
    let mut producer = session.producer(topic)?;
    if let Some(key) = idempotency_key(uri, request, &body)? {
        producer = producer.idempotent(key);
    }
    let headers = headers::of_single(request)?;
    let trace = headers::trace_of(request);
    let key = query.bytes("key")?.map(Bytes::copy_from_slice).unwrap_or_default();
    let after = query.duration("deliver_after", Duration::ZERO, Duration::MAX)?;
    let deliver = deliver(after, query.unix_ms("deliver_at")?)
        .ok_or_else(|| ApiError::bad_request("deliver_at: not together with deliver_after"))?;
    let partition = query.partition()?;
    let is_tombstone = query.is_true("tombstone")?;
    let message = Message { key, payload: body, partition, deliver, headers, trace, is_tombstone };
    Ok((producer, Outgoing { message, expected: append::expected_offset(query)? }))
}

/// Returns the delivery time of a message. Returns `None` if both `after` and `at` are given.
pub(super) fn deliver(after: Option<Duration>, at: Option<i64>) -> Option<Option<DeliverTime>> {
    let is_clear = after.is_none() || at.is_none();
    is_clear.then(|| after.map(DeliverTime::After).or(at.map(DeliverTime::At)))
}

pub(crate) async fn consume(
    State(app): State<App>,
    Extension(session): Extension<Session>,
    link: Link,
    NamePath(topic): NamePath,
    query: Query,
    form: Form,
) -> Result<Response, ApiError> {
    let mut consumer = session.consumer(&topic)?;
    if query.bytes("offset")?.is_some() {
        return replay::read(&app, &link, &session, &consumer, &topic, &query, form).await;
    }
    let group = groups::of_query(&query)?;
    if let Some((name, start)) = group {
        consumer = consumer.in_group(name, start);
    }
    let max = query.number_from("max", 1, MAX_MESSAGES)?;
    let (wait, clamped) = wait(&query, app.0.settings.max_consume_wait.0)?;
    let request = Consume {
        wait,
        partition: query.partition()?,
        max: max.and_then(|max| usize::try_from(max).ok()).unwrap_or(1),
        max_bytes: max.map_or(usize::MAX, |_| message_list::bytes_to_read(&session)),
        visibility: query.duration("visibility", SHORTEST_LEASE, LONGEST_LEASE)?,
    };
    let deliveries = tokio::select! {
        biased;
        deliveries = consumer.consume(request) => deliveries?,
        // The client has closed its side, but may still wait for the response. Return what is available now.
        () = link.left(), if !wait.is_zero() => consumer.consume(Consume { wait: Duration::ZERO, ..request }).await?,
    };
    give_back_if_it_breaks(&link, &session, &topic, group, &deliveries);
    let mut response = match (deliveries.first(), max) {
        (None, _) => StatusCode::NO_CONTENT.into_response(),
        (Some(only), None) => message_list::response(&session, Form::Json, object(&topic, only).encode()?),
        (Some(_), Some(_)) => batch(&session, &consumer, &topic, &deliveries, form).await?,
    };
    say_clamped(&mut response, clamped);
    Ok(response)
}

/// Adds a header with the wait limit, if the request's wait was clamped to it.
pub(super) fn say_clamped(response: &mut Response, clamped: Option<Duration>) {
    if let Some(limit) = clamped
        && let Ok(value) = HeaderValue::try_from(WithUnits(limit).to_string())
    {
        response.headers_mut().insert(WAIT_CLAMPED, value);
    }
}

/// Releases the messages for the next consumer if the response cannot be written whole.
fn give_back_if_it_breaks(
    link: &Link,
    session: &Session,
    topic: &str,
    group: Option<(&str, GroupStart)>,
    deliveries: &[Delivery],
) {
    if deliveries.is_empty() {
        return;
    }
    let receipts: SmallVec<_, 1> = deliveries.iter().map(|delivery| delivery.receipt).collect();
    let (session, topic) = (session.clone(), topic.to_owned());
    let group = group.map(|(name, start)| (name.to_owned(), start));
    link.hand_over(move || {
        tokio::spawn(async move {
            let Ok(mut consumer) = session.consumer(&topic) else { return };
            if let Some((name, start)) = &group {
                consumer = consumer.in_group(name, *start);
            }
            // This fails for a lease that was settled, or given back because the answer had no room for the message.
            let _ = consumer.settle_each(&receipts, Settle::Undelivered).await;
        });
    });
}

/// Returns how long to wait. Also returns the limit if it shortened the wait.
pub(super) fn wait(query: &Query, limit: Duration) -> Result<(Duration, Option<Duration>), ApiError> {
    let asked = match query.text("wait")?.map(duration::parse) {
        None | Some(Err(ParseError::Negative)) => Duration::ZERO,
        Some(Ok(asked)) => asked,
        Some(Err(error)) => return Err(ApiError::bad_request(format!("wait: {error}"))),
    };
    Ok(if asked > limit { (limit, Some(limit)) } else { (asked, None) })
}

/// Answers with the deliveries that fit, and gives the others back.
async fn batch(
    session: &Session,
    consumer: &Consumer<'_>,
    topic: &str,
    deliveries: &[Delivery],
    form: Form,
) -> Result<Response, ApiError> {
    let list = List::new(session, form, deliveries.iter().map(|one| object(topic, one)))?;
    let rest: Vec<_> = deliveries.iter().skip(list.taken).map(|delivery| delivery.receipt).collect();
    let response = list.into_response(session, None);
    if !rest.is_empty() {
        // This fails only for a lease that is already gone.
        let _ = consumer.settle_each(&rest, Settle::Undelivered).await;
    }
    Ok(response)
}

fn object<'a>(topic: &'a str, delivery: &'a Delivery) -> Object<'a> {
    let lease = Lease { receipt: delivery.receipt, deliveries: delivery.deliveries };
    Object { topic, partition: delivery.partition, record: &delivery.record, lease: Some(lease) }
}
