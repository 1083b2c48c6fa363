//! `ReceiveMessage`.

use std::{pin::pin, sync::atomic::Ordering, time::Duration};

use narad_broker::{Amend, Amended, Consume, Consumer, Delivery, Proof, Received, Runs, Settle};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::Context;
use crate::{
    fault::{OVER_LIMIT, Result, within},
    message::{MAX_BYTES, Wanted, age_from_ms, check_id, describe},
    queue::{Queue, VISIBILITY, WAIT},
    wire::Output,
};

/// How long a receive goes on dropping expired messages after its wait is over.
const DROPPING: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request {
    queue_url: Option<String>,
    attribute_names: Option<Vec<String>>,
    message_system_attribute_names: Option<Vec<String>>,
    message_attribute_names: Option<Vec<String>>,
    max_number_of_messages: Option<i64>,
    visibility_timeout: Option<i64>,
    wait_time_seconds: Option<i64>,
    receive_request_attempt_id: Option<String>,
}

pub(super) async fn receive(context: &Context<'_>, request: Request) -> Result<Output> {
    let queue = context.queue(request.queue_url.as_deref()).await?;
    let consumer = context.session.consumer(queue.name())?;
    let seconds = |given: Option<u32>, number| {
        Duration::from_secs(given.unwrap_or_else(|| queue.number(number)).into())
    };
    let consume = Consume {
        max: within("MaxNumberOfMessages", request.max_number_of_messages, 1, 10)?.unwrap_or(1) as usize,
        wait: seconds(within("WaitTimeSeconds", request.wait_time_seconds, 0, 20)?, WAIT),
        visibility: Some(seconds(
            within("VisibilityTimeout", request.visibility_timeout, 0, 43_200)?,
            VISIBILITY,
        )),
        max_bytes: context.session.response_room().min(11 * MAX_BYTES),
        partition: None,
    };
    let mut runs = Runs::default();
    if let Some(id) = request.receive_request_attempt_id.filter(|_| queue.is_fifo()) {
        check_id("ReceiveRequestAttemptId", Some(&id))?;
        runs.attempt = Sha256::digest(id).first_chunk().copied().map(u64::from_be_bytes);
    }
    let Received { mut deliveries, was_at_limit, .. } = {
        let receiving = pin!(unexpired(context, &queue, &consumer, consume, runs));
        tokio::select! {
            biased;
            received = receiving => received?,
            // The client has closed its side, but may still wait for the response.
            () = context.link.left(), if !consume.wait.is_zero() => Received::default(),
        }
    };
    // As at AWS, a long poll and a FIFO queue just find nothing.
    if deliveries.is_empty() && was_at_limit && consume.wait.is_zero() && !queue.is_fifo() {
        return Err(OVER_LIMIT
            .says("The maximum number of in flight messages is reached.")
            .refused_by("leases"));
    }
    // The repeat of an attempt gets the same leases, so they must stay.
    if runs.attempt.is_none() {
        give_back_if_it_breaks(context, &queue, &deliveries);
        // A lease without a length has ended already, so its delivery would count.
        if deliveries.len() > 1 && consume.visibility != Some(Duration::ZERO) {
            give_back_beyond(context.session.response_room(), &consumer, &mut deliveries).await;
        }
    }
    if queue.is_fifo() {
        deliveries = returned_groups_last(&deliveries);
    }
    let system =
        [request.attribute_names, request.message_system_attribute_names].into_iter().flatten().flatten();
    let wanted =
        Wanted { system: system.collect(), of_message: request.message_attribute_names.unwrap_or_default() };
    let now_ms = context.state.broker.unix_ms();
    let messages = deliveries.iter().map(|delivery| describe(delivery, &queue, &wanted, context, now_ms));
    Ok(Output::Received { messages: messages.collect() })
}

/// Leases messages, and deletes those that are older than the queue keeps them. Retention deletes only whole segments.
async fn unexpired(
    context: &Context<'_>,
    queue: &Queue,
    consumer: &Consumer<'_>,
    mut consume: Consume,
    runs: Runs,
) -> Result<Received> {
    let until = Instant::now() + consume.wait;
    loop {
        let mut received = consumer.receive(consume, runs).await?;
        let now_ms = context.state.broker.unix_ms();
        let has_expired = |queue: &Queue, one: &Delivery| {
            queue.expired_before_ms(now_ms).is_some_and(|before_ms| age_from_ms(&one.record) < before_ms)
        };
        if !received.deliveries.iter().any(|one| has_expired(queue, one)) {
            return Ok(received);
        }
        // The retention period may have been raised during the wait.
        let Ok(current) = context.queue_named(queue.name()).await else { return Ok(received) };
        let expired = received.deliveries.extract_if(.., |one| has_expired(&current, one));
        let acks: Vec<_> = expired.map(|one| (one.receipt, Amend::Ack)).collect();
        if acks.is_empty() {
            return Ok(received);
        }
        // A later receive tries again if this fails.
        let amended = consumer.amend(&acks, Proof::Offset).await.unwrap_or_default();
        let dropped = amended.iter().filter(|amended| **amended == Amended::Done).count();
        context.state.expired.fetch_add(dropped as u64, Ordering::Relaxed);
        if dropped == 0 || !received.deliveries.is_empty() || Instant::now() > until + DROPPING {
            return Ok(received);
        }
        consume.wait = until.saturating_duration_since(Instant::now());
    }
}

/// Keeps the messages that fit into `room` bytes, and at least one. Other answers may have taken room during the wait.
async fn give_back_beyond(room: usize, consumer: &Consumer<'_>, deliveries: &mut Vec<Delivery>) {
    let mut bytes = 0;
    let beyond = deliveries.iter().position(|one| {
        bytes += one.record.size();
        bytes > room
    });
    if let Some(first) = beyond {
        let receipts: Vec<_> = deliveries.drain(first.max(1)..).map(|one| one.receipt).collect();
        // If this fails, the leases run out.
        _ = consumer.settle_each(&receipts, Settle::Undelivered).await;
    }
}

/// Puts the groups that were received before behind the others, as AWS does.
fn returned_groups_last(deliveries: &[Delivery]) -> Vec<Delivery> {
    let mut groups: Vec<_> = deliveries.chunk_by(|one, next| one.record.key == next.record.key).collect();
    groups.sort_by_key(|group| group.first().is_some_and(|first| first.deliveries > 1));
    groups.concat()
}

/// Frees the messages at once if the client turns out to have left before the response arrived.
fn give_back_if_it_breaks(context: &Context<'_>, queue: &Queue, deliveries: &[Delivery]) {
    if deliveries.is_empty() {
        return;
    }
    let receipts: Vec<_> = deliveries.iter().map(|delivery| delivery.receipt).collect();
    let (session, queue, runtime) =
        (context.session.clone(), queue.clone(), tokio::runtime::Handle::current());
    context.link.hand_over(move || {
        runtime.spawn(async move {
            let Ok(consumer) = session.consumer(queue.name()) else { return };
            for receipt in receipts {
                // If this fails, the lease runs out.
                _ = consumer.settle(receipt, Settle::Undelivered).await;
            }
        });
    });
}
