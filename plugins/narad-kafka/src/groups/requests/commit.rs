//! OffsetCommit and OffsetDelete (KA-53).

use std::{collections::BTreeSet, future::ready};

use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::{
    ResponseError,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
        offset_commit_request::OffsetCommitRequestTopic,
        offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
        offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
    },
};
use narad_broker::{Fence, Offset, PartitionId, Position, Transaction};

use crate::{
    context::Context,
    groups::{
        access::{Access, topic_error},
        embedded,
        member::Sender,
    },
    wire::{Later, Reply},
};

const MAX_METADATA_BYTES: usize = 4096;
/// How many topics of a request are stored at the same time, so that they share an fsync.
pub(super) const TOPICS_AT_ONCE: usize = 256;
/// A commit of more topics ends before the next request begins. This limits the changes that a connection queues.
const MAX_PIPELINED_TOPICS: usize = 16;

/// What a request wants for one partition: a position, the end of its position, or something that is refused.
pub(super) type Wanted = (i32, Result<Option<Position>, ResponseError>);
/// Waits until the changes in a topic are durable, and returns the error code of each.
pub(super) type Codes = BoxFuture<'static, Vec<i16>>;

/// The connection reads on while a commit is stored. A client that does not wait for its commits would otherwise send
/// them faster than the disk or the bucket takes them, and its heartbeats would wait behind them.
pub(crate) async fn offset_commit(
    context: &Context,
    request: OffsetCommitRequest,
) -> Later<OffsetCommitResponse> {
    let access = open_to_commit(context, &request).await;
    let mut topics = Vec::new();
    let mut queued = Vec::new();
    for some in request.topics.chunks(TOPICS_AT_ONCE) {
        for topic in some {
            queued.push(commit_topic(&access, topic).await);
        }
        if request.topics.len() > MAX_PIPELINED_TOPICS {
            topics.extend(join_all(queued.drain(..)).await);
        }
    }
    Box::pin(async move {
        topics.extend(join_all(queued).await);
        Reply::Send(OffsetCommitResponse::default().with_topics(topics))
    })
}

async fn open_to_commit<'a>(
    context: &'a Context,
    request: &'a OffsetCommitRequest,
) -> Result<Access<'a>, ResponseError> {
    let access = Access::open(context, &request.group_id).await?;
    let sender = Sender::new(
        &request.member_id,
        request.group_instance_id.as_deref(),
        request.generation_id_or_member_epoch,
    );
    let partitions = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| (topic.name.as_str(), one.partition_index)));
    let checked = access.groups().update(access.id, |group, now| group.check_commit(now, sender, partitions));
    access.confirm(checked).await?;
    Ok(access)
}

/// Queues the commit of one topic. The result waits for its answer.
async fn commit_topic(
    access: &Result<Access<'_>, ResponseError>,
    topic: &OffsetCommitRequestTopic,
) -> BoxFuture<'static, OffsetCommitResponseTopic> {
    let partitions = topic.partitions.iter();
    let wanted = partitions
        .map(|one| wanted(one.partition_index, one.committed_offset, one.committed_metadata.as_deref()));
    let codes = match access {
        Ok(access) => queue(access, &topic.name, wanted.collect(), None).await,
        Err(error) => refused(*error, topic.partitions.len()),
    };
    let indexes: Vec<_> = topic.partitions.iter().map(|one| one.partition_index).collect();
    let answer = OffsetCommitResponseTopic::default().with_name(topic.name.clone());
    Box::pin(async move {
        let partitions = indexes.into_iter().zip(codes.await).map(|(index, code)| {
            OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code)
        });
        answer.with_partitions(partitions.collect())
    })
}

fn refused(error: ResponseError, partitions: usize) -> Codes {
    Box::pin(ready(vec![error.code(); partitions]))
}

/// A negative offset means that there is none.
pub(super) fn wanted(index: i32, offset: i64, metadata: Option<&str>) -> Wanted {
    let metadata = metadata.unwrap_or_default();
    if metadata.len() > MAX_METADATA_BYTES {
        return (index, Err(ResponseError::OffsetMetadataTooLarge));
    }
    (index, Ok(Offset::from_i64(offset).map(|offset| Position::new(offset, metadata))))
}

/// Queues the changes that are not refused, perhaps `within` a transaction. They are made all or none.
pub(super) async fn queue(
    access: &Access<'_>,
    topic: &str,
    wanted: Vec<Wanted>,
    within: Option<(&Transaction, Fence)>,
) -> Codes {
    let session = &access.context.session;
    let found = match session.consumer(topic) {
        Ok(_) => session.topic(topic).await,
        Err(error) => Err(error),
    };
    let count = match found {
        Ok(found) => found.settings.partitions,
        Err(error) => return refused(topic_error(error), wanted.len()),
    };
    let mut positions = Vec::new();
    let mut refusals = Vec::new();
    for (partition, position) in wanted {
        let partition = u32::try_from(partition).ok().filter(|&partition| partition < count);
        let partition = partition.ok_or(ResponseError::UnknownTopicOrPartition);
        let change = partition.and_then(|partition| Ok((PartitionId(partition), position?)));
        refusals.push(change.map(|change| positions.push(change)).err());
    }
    let queued = match within {
        Some((transaction, fence)) => {
            access.coordinator.queue_pending(topic, positions, transaction, fence).await
        }
        None => access.coordinator.queue_positions(topic, positions).await,
    };
    Box::pin(async move {
        let failure = async { queued?.await }.await.err().map(topic_error);
        refusals.into_iter().map(|refusal| refusal.or(failure).map_or(0, |error| error.code())).collect()
    })
}

pub(crate) async fn offset_delete(context: &Context, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    match delete(context, &request).await {
        Ok(topics) => OffsetDeleteResponse::default().with_topics(topics),
        Err(error) => OffsetDeleteResponse::default().with_error_code(error.code()),
    }
}

async fn delete(
    context: &Context,
    request: &OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, ResponseError> {
    let access = Access::open(context, &request.group_id).await?;
    let (has_members, has_consumers, subscribed) = access.groups().read(access.id, |group| {
        let subscribed: BTreeSet<String> = group.topics().into_iter().cloned().collect();
        (group.has_members(), group.protocol_type() == embedded::CONSUMER, subscribed)
    });
    if !has_consumers {
        return Err(ResponseError::NonEmptyGroup);
    }
    if !has_members && access.stored_topics().await?.is_empty() {
        return Err(ResponseError::GroupIdNotFound);
    }
    let mut topics = Vec::new();
    for topic in &request.topics {
        let is_subscribed = subscribed.contains(topic.name.as_str());
        let removal = if is_subscribed { Err(ResponseError::GroupSubscribedToTopic) } else { Ok(None) };
        let wanted = topic.partitions.iter().map(|one| (one.partition_index, removal.clone())).collect();
        let codes = queue(&access, &topic.name, wanted, None).await.await;
        let partitions = topic.partitions.iter().zip(codes).map(|(one, code)| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(one.partition_index)
                .with_error_code(code)
        });
        let answer = OffsetDeleteResponseTopic::default().with_name(topic.name.clone());
        topics.push(answer.with_partitions(partitions.collect()));
    }
    Ok(topics)
}
