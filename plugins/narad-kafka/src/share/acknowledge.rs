//! Settles the leases that a client acknowledges, in ShareAcknowledge or in ShareFetch.

use std::{collections::BTreeMap, iter::zip, time::Duration};

use futures_util::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        ShareAcknowledgeRequest, ShareAcknowledgeResponse,
        share_acknowledge_response::{LeaderIdAndEpoch, PartitionData, ShareAcknowledgeTopicResponse},
    },
};
use narad_broker::{BrokerError, Consumer, GroupStart, Receipt, Settle};
use tokio::time::Instant;

use super::{
    receipts::Leases,
    session::{CLOSE, OPEN, Place},
    sessions::{self, Handle},
};
use crate::{
    context::Context,
    fault::{Fault, Reasons, Result},
    partitions::{fault_of, is_node, millis},
};

/// What a client says about the offsets from `first` to `last`: one type for all, or one for each.
pub(super) struct Acks<'a> {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) types: &'a [i8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Accept,
    Release,
    Reject,
    Renew,
}

/// The leases that the acknowledgements of one partition name.
#[derive(Default)]
struct Plan {
    receipts: BTreeMap<Verdict, Vec<Receipt>>,
    /// True if they also name an offset without a lease.
    misses_some: bool,
}

/// What the acknowledgements of a request have led to.
#[derive(Default)]
pub(super) struct Settled {
    pub(super) outcomes: BTreeMap<Place, Result<()>>,
    /// The shortest lock of their topics, in milliseconds. 0 if there is none.
    pub(super) lock_ms: i32,
}

pub(crate) async fn acknowledge(
    context: &Context,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    answer(context, &request).await.unwrap_or_else(|fault| {
        ShareAcknowledgeResponse::default().with_error_code(fault.code()).with_error_message(fault.message())
    })
}

async fn answer(context: &Context, request: &ShareAcknowledgeRequest) -> Result<ShareAcknowledgeResponse> {
    let epoch = request.share_session_epoch;
    if epoch == OPEN {
        return Err(Fault::new(
            ResponseError::InvalidShareSessionEpoch,
            "only ShareFetch opens a share session",
        ));
    }
    let handle =
        sessions::enter(context, request.group_id.as_ref(), request.member_id.as_ref(), epoch).await?;
    let mut all: BTreeMap<Place, Vec<Acks<'_>>> = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let acks = partition.acknowledgement_batches.iter().map(|batch| Acks {
                first: batch.first_offset,
                last: batch.last_offset,
                types: &batch.acknowledge_types,
            });
            all.entry((topic.topic_id, partition.partition_index)).or_default().extend(acks);
        }
    }
    let settled = settle(context, &handle, &all, request.is_renew_ack).await;
    if epoch == CLOSE {
        sessions::end(&context.shared, &handle).await;
    }

    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut reasons = Reasons::default();
    for ((id, index), outcome) in settled.outcomes {
        let mut partition = PartitionData::default()
            .with_partition_index(index)
            .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1));
        if let Err(fault) = outcome.map_err(|fault| reasons.limit(&fault)) {
            partition = partition.with_error_code(fault.code()).with_error_message(fault.message());
        }
        topics.entry(id).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(id, partitions)| {
        ShareAcknowledgeTopicResponse::default().with_topic_id(id).with_partitions(partitions)
    });
    Ok(ShareAcknowledgeResponse::default()
        .with_error_message(None)
        .with_acquisition_lock_timeout_ms(if context.version >= 2 { settled.lock_ms } else { 0 })
        .with_responses(topics.collect()))
}

/// Settles the partitions side by side, so that one that is away delays no other.
pub(super) async fn settle(
    context: &Context,
    handle: &Handle,
    all: &BTreeMap<Place, Vec<Acks<'_>>>,
    may_renew: bool,
) -> Settled {
    let mut settled = Settled::default();
    let mut running = Vec::new();
    for (&place, acks) in all {
        let plan = plan(&handle.lock().leases, place, acks, may_renew);
        match plan {
            Ok(plan) if plan.receipts.is_empty() => {
                // The lookup says if the topic is the cause.
                let found = sessions::topic_of(context, handle, place.0).await;
                let outcome = if plan.misses_some { Err(lease_gone()) } else { Ok(()) };
                settled.outcomes.insert(place, found.and(outcome));
            }
            Ok(plan) => running.push(async move { (place, carry_out(context, handle, place, plan).await) }),
            Err(fault) => _ = settled.outcomes.insert(place, Err(fault)),
        }
    }
    let done = join_all(running).await;
    settled.lock_ms = done.iter().filter_map(|(_, lock)| lock.as_ref().ok().copied()).min().map_or(0, millis);
    settled.outcomes.extend(done.into_iter().map(|(place, outcome)| (place, outcome.map(drop))));
    settled
}

/// Checks the acknowledgements of a partition, and finds their leases.
fn plan(leases: &Leases, place: Place, all: &[Acks<'_>], may_renew: bool) -> Result<Plan> {
    let invalid = |reason| Fault::new(ResponseError::InvalidRequest, reason);
    let mut plan = Plan::default();
    let mut next = 0;
    for acks in all {
        let offsets = u64::try_from(acks.first).ok().zip(u64::try_from(acks.last).ok());
        let Some((first, last)) = offsets.filter(|(first, last)| next <= *first && first <= last) else {
            return Err(invalid("the offsets of acknowledgements must ascend, and not overlap"));
        };
        next = last + 1;
        let count = next - first;
        if acks.types.len() != 1 && acks.types.len() as u64 != count {
            return Err(invalid("acknowledgements have one type for all their offsets, or one for each"));
        }
        if acks.types.iter().any(|code| verdict(*code, may_renew).is_none()) {
            return Err(invalid("the types of acknowledgements are 0 to 3, and 4 in a request that renews"));
        }
        let mut found = 0;
        for receipt in leases.between(place, first, last) {
            let own = usize::try_from(receipt.offset.get() - first).ok().and_then(|at| acks.types.get(at));
            if let Some(verdict) = own.or(acks.types.first()).and_then(|code| verdict(*code, may_renew)) {
                plan.receipts.entry(verdict).or_default().push(receipt);
                found += 1;
            }
        }
        plan.misses_some |= found < count;
    }
    Ok(plan)
}

fn verdict(code: i8, may_renew: bool) -> Option<Verdict> {
    match code {
        // 0 is a gap: the client has found no record at the offset.
        0 | 1 => Some(Verdict::Accept),
        2 => Some(Verdict::Release),
        3 => Some(Verdict::Reject),
        4 if may_renew => Some(Verdict::Renew),
        _ => None,
    }
}

/// Settles each lease that still holds, even if another has ended. Returns the length of the topic's locks.
async fn carry_out(context: &Context, handle: &Handle, place: Place, plan: Plan) -> Result<Duration> {
    let topic = sessions::topic_of(context, handle, place.0).await?;
    let group = handle.lock().key.group.clone();
    let consumer = group.consumer(&context.session, &topic.name, GroupStart::Latest)?;
    let mut failure = None;
    let mut misses_some = plan.misses_some;
    for (verdict, receipts) in plan.receipts {
        let outcomes = apply(&consumer, verdict, &receipts).await.unwrap_or_else(|error| vec![Err(error)]);
        let mut ended = Vec::with_capacity(receipts.len());
        let mut renewed = Vec::new();
        for (receipt, outcome) in zip(receipts, outcomes) {
            match outcome {
                Ok(()) if verdict == Verdict::Renew => renewed.push(receipt),
                Ok(()) => ended.push(receipt),
                // The lease has ended, and the broker moves the message later.
                Err(BrokerError::Waiting(_)) if verdict == Verdict::Reject => ended.push(receipt),
                Err(BrokerError::LeaseGone) => {
                    misses_some = true;
                    ended.push(receipt);
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        let mut session = handle.lock();
        session.leases.remove(place, ended.into_iter());
        session.leases.renew(place, &renewed, Instant::now());
    }
    match failure {
        Some(error) => Err(fault_of(error, is_node(context))),
        None if misses_some => Err(lease_gone()),
        None => Ok(handle.lock().settings.map(|(settings, _)| settings).unwrap_or_default().lock_in(&topic)),
    }
}

async fn apply(
    consumer: &Consumer<'_>,
    verdict: Verdict,
    receipts: &[Receipt],
) -> Result<Vec<Result<(), BrokerError>>, BrokerError> {
    let how = match verdict {
        Verdict::Accept => Settle::Ack,
        Verdict::Release => Settle::Release { after: Duration::ZERO },
        Verdict::Renew => Settle::Extend,
        Verdict::Reject => match consumer.reject_each_here(receipts, None).await {
            Err(BrokerError::NoDeadLetter(_)) => Settle::Ack,
            rejected => return rejected,
        },
    };
    consumer.settle_each_here(receipts, how).await
}

fn lease_gone() -> Fault {
    let reason =
        "a record is not locked by this session: its lock has run out, or it was acknowledged before";
    Fault::new(ResponseError::InvalidRecordState, reason)
}
