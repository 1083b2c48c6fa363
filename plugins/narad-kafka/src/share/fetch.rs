//! ShareFetch: settles what the client acknowledges, and then leases the next records.

use std::{collections::BTreeMap, iter::zip, sync::Arc, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        ShareFetchRequest, ShareFetchResponse,
        share_fetch_response::{
            AcquiredRecords, LeaderIdAndEpoch, PartitionData, ShareFetchableTopicResponse,
        },
    },
};
use narad_broker::{BrokerError, Consume, Delivery, GroupStart, PartitionId, Settle, Topic};
use tokio::time::{Instant, sleep_until, timeout};
use uuid::Uuid;

use super::{
    acknowledge::{self, Acks},
    session::{CLOSE, OPEN, Place},
    sessions::{self, Handle},
    settings::GroupSettings,
};
use crate::{
    batch::Writer,
    context::Context,
    fault::{Fault, Reasons, Result},
    ids,
    partitions::{fault_of, is_node, millis, partition_id},
};

/// The most records of an answer, and their most bytes. A larger record comes alone.
const MAX_RECORDS: usize = 10_000;
const MAX_BYTES: usize = 4 << 20;
/// A fetch that gets nothing takes at least this long, if it may wait. Clients repeat it at once, also after an error.
const SHORTEST_WAIT: Duration = Duration::from_millis(100);
/// How long a session goes on with the settings that it has read.
const SETTINGS_LIFE: Duration = Duration::from_secs(5);
/// How long it then waits for their coordinator.
const SETTINGS_WAIT: Duration = Duration::from_millis(250);

/// An answer while it is put together.
#[derive(Default)]
struct Answer {
    partitions: BTreeMap<Place, PartitionData>,
    lock_ms: i32,
    throttle: Duration,
    reasons: Reasons,
}

/// The records that a fetch has leased.
struct Leased {
    topic: Arc<Topic>,
    deliveries: Vec<Delivery>,
    lock: Duration,
}

pub(crate) async fn fetch(context: &Context, request: ShareFetchRequest) -> ShareFetchResponse {
    match answer(context, &request).await {
        Ok(answer) => answer.into_response(),
        Err(fault) => {
            ShareFetchResponse::default().with_error_code(fault.code()).with_error_message(fault.message())
        }
    }
}

async fn answer(context: &Context, request: &ShareFetchRequest) -> Result<Answer> {
    let epoch = request.share_session_epoch;
    let acks = acks_of(request);
    if epoch == OPEN && !acks.is_empty() {
        return Err(Fault::new(
            ResponseError::InvalidRequest,
            "a new share session has nothing to acknowledge",
        ));
    }
    let handle =
        sessions::enter(context, request.group_id.as_ref(), request.member_id.as_ref(), epoch).await?;
    let added = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.topic_id, partition.partition_index))
    });
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|&partition| (topic.topic_id, partition)));
    handle.lock().update(added, forgotten, &context.payer())?;

    let settled = acknowledge::settle(context, &handle, &acks, request.is_renew_ack).await;
    let mut answer = Answer { lock_ms: settled.lock_ms, ..Answer::default() };
    for (place, outcome) in settled.outcomes {
        let outcome = outcome.map_err(|fault| answer.reasons.limit(&fault));
        let partition = answer.partition(place);
        if let Err(fault) = outcome {
            partition.acknowledge_error_code = fault.code();
            partition.acknowledge_error_message = fault.message();
        }
    }
    if epoch == CLOSE {
        context.connection.share.end(&handle).await;
    } else if !request.is_renew_ack && request.max_records > 0 {
        let leased = tokio::select! {
            biased;
            () = context.connection.ended() => None,
            leased = lease_or_pause(context, &handle, consume_of(context, request), &mut answer) => leased,
        };
        if let Some(mut leased) = leased {
            give_back_beyond_room(context, &handle, &mut leased).await;
            answer.add(&handle, leased);
        }
    }
    Ok(answer)
}

fn acks_of(request: &ShareFetchRequest) -> BTreeMap<Place, Vec<Acks<'_>>> {
    let mut all: BTreeMap<Place, Vec<Acks<'_>>> = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            for batch in &partition.acknowledgement_batches {
                let types = &batch.acknowledge_types;
                let acks = Acks { first: batch.first_offset, last: batch.last_offset, types };
                all.entry((topic.topic_id, partition.partition_index)).or_default().push(acks);
            }
        }
    }
    all
}

fn consume_of(context: &Context, request: &ShareFetchRequest) -> Consume {
    Consume {
        wait: Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)),
        max: usize::try_from(request.max_records).unwrap_or(0).min(MAX_RECORDS),
        max_bytes: usize::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(MAX_BYTES)
            .min(context.session.response_room()),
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
    let until = begun + request.wait.min(SHORTEST_WAIT.max(answer.throttle));
    if Instant::now() < until {
        sleep_until(until).await;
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
    let group = handle.lock().group.clone();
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
            bytes += one.record.size();
            bytes <= room
        };
        let kept = leased.deliveries.iter().take_while(fits).count().max(1);
        if kept >= leased.deliveries.len() {
            return;
        }
        let receipts = Vec::from_iter(leased.deliveries.drain(kept..).map(|one| one.receipt));
        let group = handle.lock().group.clone();
        // If this fails, the leases run out.
        if let Ok(consumer) = group.consumer(&context.session, &leased.topic.name, GroupStart::Latest) {
            _ = Box::pin(consumer.settle_each(&receipts, Settle::Undelivered)).await;
        }
    }
}

/// Returns the group's settings. While their coordinator is away, a session goes on with those that it has.
async fn settings_of(context: &Context, handle: &Handle) -> Result<GroupSettings, BrokerError> {
    let known = handle.lock().settings;
    let group = handle.lock().group.clone();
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

impl Answer {
    fn partition(&mut self, place: Place) -> &mut PartitionData {
        self.partitions.entry(place).or_insert_with(|| {
            PartitionData::default()
                .with_partition_index(place.1)
                .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1))
                // librdkafka cannot read null here.
                .with_records(Some(bytes::Bytes::new()))
        })
    }

    fn fail(&mut self, places: impl Iterator<Item = Place>, fault: &Fault) {
        for place in places {
            let message = self.reasons.limit(fault).message();
            let partition = self.partition(place);
            partition.error_code = fault.code();
            partition.error_message = message;
        }
    }

    /// Adds the records, and leaves their receipts with the session.
    fn add(&mut self, handle: &Handle, leased: Leased) {
        let Leased { topic, mut deliveries, lock } = leased;
        let now = Instant::now();
        deliveries.sort_unstable_by_key(|one| (one.partition, one.record.offset));
        for of_partition in deliveries.chunk_by(|one, next| one.partition == next.partition) {
            let Some(first) = of_partition.first() else { continue };
            let place = (ids::topic_id(&topic), first.partition.0.cast_signed());
            handle.lock().leases.add(
                place,
                &topic.name,
                of_partition.iter().map(|one| one.receipt),
                lock,
                now,
            );
            let mut writer = Writer::for_records(of_partition.iter().map(|one| &one.record), MAX_BYTES);
            for delivery in of_partition {
                writer.push(&delivery.record, usize::MAX);
            }
            let partition = self.partition(place);
            partition.records = Some(writer.finish());
            partition.acquired_records = acquired(of_partition);
        }
    }

    fn into_response(self) -> ShareFetchResponse {
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for ((id, _), partition) in self.partitions {
            topics.entry(id).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            ShareFetchableTopicResponse::default().with_topic_id(id).with_partitions(partitions)
        });
        ShareFetchResponse::default()
            .with_error_message(None)
            .with_throttle_time_ms(millis(self.throttle))
            .with_acquisition_lock_timeout_ms(self.lock_ms)
            .with_responses(topics.collect())
    }
}

/// Returns the runs of consecutive offsets that have the same delivery count.
fn acquired(deliveries: &[Delivery]) -> Vec<AcquiredRecords> {
    let offset = |delivery: &Delivery| delivery.record.offset.get().cast_signed();
    let runs =
        deliveries.chunk_by(|one, next| offset(next) - offset(one) == 1 && one.deliveries == next.deliveries);
    let range = |(first, last): (&Delivery, &Delivery)| {
        AcquiredRecords::default()
            .with_first_offset(offset(first))
            .with_last_offset(offset(last))
            .with_delivery_count(first.deliveries.try_into().unwrap_or(i16::MAX))
    };
    runs.filter_map(|run| run.first().zip(run.last())).map(range).collect()
}
