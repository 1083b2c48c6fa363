//! Leases the next records of a share session, within the limits of its request and its caller.

use std::{iter::zip, sync::Arc, time::Duration};

use kafka_protocol::messages::ShareFetchRequest;
use narad_broker::{
    BrokerError, Consume, Delivery, GroupStart, PartitionId, Settle, Topic, front_end::Memory,
};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    answer::{Answer, Leased, MAX_BYTES},
    session::Place,
    sessions::{self, Handle},
    settings::GroupSettings,
};
use crate::{
    context::Context,
    ids,
    partitions::{fault_of, is_node, millis, partition_id},
};

/// The most records of an answer.
const MAX_RECORDS: usize = 10_000;
/// A fetch that gets nothing takes at least this long, if it may wait. Clients repeat it at once, also after an error.
const SHORTEST_WAIT: Duration = Duration::from_millis(100);
/// How long a session goes on with the settings that it has read.
const SETTINGS_LIFE: Duration = Duration::from_secs(5);
/// How long it then waits for their coordinator.
const SETTINGS_WAIT: Duration = Duration::from_millis(250);

/// Adds the next records to `answer`, and the errors of partitions. Waits as long as `request` allows.
pub(super) async fn add_records(
    context: &Context,
    handle: &Handle,
    request: &ShareFetchRequest,
    answer: &mut Answer,
) {
    let leased = tokio::select! {
        biased;
        () = context.connection.ended() => None,
        leased = lease_or_pause(context, handle, consume_of(context, request), answer) => leased,
    };
    let Some(mut leased) = leased else { return };
    give_back_beyond_room(context, handle, &mut leased).await;
    // Another connection may have closed the session meanwhile. Then nobody could acknowledge the records.
    if handle.lock().has_ended {
        give_back_from(0, context, handle, &mut leased).await;
    } else {
        answer.add(handle, leased);
    }
}

fn consume_of(context: &Context, request: &ShareFetchRequest) -> Consume {
    let room = context.session.response_room();
    Consume {
        wait: Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)),
        max: usize::try_from(request.max_records).unwrap_or(0).min(MAX_RECORDS).min(room / Memory::RECORD),
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(MAX_BYTES).min(room),
        ..Consume::default()
    }
}

async fn lease_or_pause(
    context: &Context,
    handle: &Handle,
    request: Consume,
    answer: &mut Answer,
) -> Option<Leased> {
    let begun = Instant::now();
    match lease(context, handle, request, answer).await {
        Ok(Some(leased)) => return Some(leased),
        Ok(None) => {}
        Err(error @ BrokerError::Quota(_)) => answer.throttle = error.retry_after().unwrap_or_default(),
        Err(error) => answer.fail(handle.lock().wanted.iter().copied(), &fault_of(error, is_node(context))),
    }
    let pause = request.wait.min(SHORTEST_WAIT.max(answer.throttle));
    // The client waits for the rest.
    answer.throttle = answer.throttle.saturating_sub(pause);
    if begun.elapsed() < pause {
        sleep_until(begun + pause).await;
    }
    None
}

/// Leases the next records of the session's partitions. Notes in `answer` which of them fail.
async fn lease(
    context: &Context,
    handle: &Handle,
    request: Consume,
    answer: &mut Answer,
) -> Result<Option<Leased>, BrokerError> {
    let settings = settings_of(context, handle).await?;
    let start = settings.start(context.shared.broker.unix_ms());
    let group = handle.lock().key.group.clone();
    let topics = topics_of(context, handle, answer).await;
    let mut from = Vec::new();
    let mut served = Vec::new();
    for (topic, partitions) in &topics {
        match group.consumer(&context.session, &topic.name, start) {
            Ok(consumer) => {
                from.push((consumer, partitions.clone()));
                served.push(topic);
            }
            Err(error) => answer.fail(places(topic, partitions), &error.into()),
        }
    }
    let request = Consume { visibility: settings.lock, ..request };
    let consumed = context.session.consume_any_here(&from, request).await?;
    for failed in consumed.failures {
        if let Some(topic) = served.get(failed.index) {
            answer.fail(places(topic, &failed.partitions), &fault_of(failed.error, is_node(context)));
        }
    }
    let Some(&topic) = served.get(consumed.index) else { return Ok(None) };
    let lock = settings.lock_in(topic);
    let deliveries = consumed.deliveries;
    if answer.lock_ms == 0 || !deliveries.is_empty() {
        answer.lock_ms = millis(lock);
    }
    Ok((!deliveries.is_empty()).then(|| Leased { topic: Arc::clone(topic), deliveries, lock }))
}

/// Keeps the records that fit into the caller's room for answers, and at least one.
///
/// Other answers may take room during each wait. So this looks again until it has nothing to give back.
async fn give_back_beyond_room(context: &Context, handle: &Handle, leased: &mut Leased) {
    loop {
        let room = context.session.response_room();
        let mut bytes = 0;
        let fits = |one: &&Delivery| {
            bytes += one.record.size() + Memory::RECORD;
            bytes <= room
        };
        let kept = leased.deliveries.iter().take_while(fits).count().max(1);
        if kept >= leased.deliveries.len() {
            return;
        }
        give_back_from(kept, context, handle, leased).await;
    }
}

/// Gives back the records from the index `first` on. They do not count as delivered.
async fn give_back_from(first: usize, context: &Context, handle: &Handle, leased: &mut Leased) {
    let receipts = Vec::from_iter(leased.deliveries.drain(first..).map(|one| one.receipt));
    let group = handle.lock().key.group.clone();
    // If this fails, the leases run out.
    if let Ok(consumer) = group.consumer(&context.session, &leased.topic.name, GroupStart::Latest) {
        _ = Box::pin(consumer.settle_each(&receipts, Settle::Undelivered)).await;
    }
}

/// Returns the group's settings. While their coordinator is away, a session goes on with those that it has.
async fn settings_of(context: &Context, handle: &Handle) -> Result<GroupSettings, BrokerError> {
    let known = handle.lock().settings;
    let group = handle.lock().key.group.clone();
    let load = GroupSettings::load(&context.session, &group);
    let settings = match known {
        Some((settings, read_at)) if read_at.elapsed() < SETTINGS_LIFE => return Ok(settings),
        Some((old, _)) => timeout(SETTINGS_WAIT, load).await.ok().and_then(Result::ok).unwrap_or(old),
        None => load.await?,
    };
    handle.lock().settings = Some((settings, Instant::now()));
    Ok(settings)
}

/// Returns the session's topics with their partitions. Notes in `answer` which do not exist.
async fn topics_of(
    context: &Context,
    handle: &Handle,
    answer: &mut Answer,
) -> Vec<(Arc<Topic>, Vec<PartitionId>)> {
    let wanted = Vec::from_iter(handle.lock().wanted.iter().copied());
    let mut topics = Vec::new();
    let mut rest = &wanted[..];
    while let Some(&(id, _)) = rest.first() {
        let (of_topic, after) = rest.split_at(rest.partition_point(|place| place.0 == id));
        rest = after;
        match sessions::topic_of(context, handle, id).await {
            Ok(topic) => topics.push((topic, of_topic.iter().map(|place| partition_id(place.1)).collect())),
            Err(fault) => answer.fail(of_topic.iter().copied(), &fault),
        }
    }
    topics
}

fn places(topic: &Topic, partitions: &[PartitionId]) -> impl Iterator<Item = Place> {
    zip(std::iter::repeat(ids::topic_id(topic)), partitions.iter().map(|partition| partition.0.cast_signed()))
}
