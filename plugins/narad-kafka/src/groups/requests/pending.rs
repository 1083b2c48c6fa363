//! TxnOffsetCommit (TX-30). Its offsets are pending until the marker of their transaction comes.

use futures_util::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
    },
};

use super::commit::{TOPICS_AT_ONCE, queue, wanted};
use crate::{
    context::Context,
    groups::{access::Access, member::Sender},
    transactions::{Id, Participants, Producer},
};

/// The first version whose clients know `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 4;
/// The first version that adds its group to the transaction.
const ADDS_GROUP: i16 = 5;

pub(crate) async fn txn_offset_commit(
    context: &Context,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let codes = Box::pin(commit(context, &request)).await.unwrap_or_else(|error| {
        request.topics.iter().map(|topic| vec![error.code(); topic.partitions.len()]).collect()
    });
    let topics = request.topics.iter().zip(codes).map(|(topic, codes)| {
        let partitions = topic.partitions.iter().zip(codes).map(|(one, code)| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(one.partition_index)
                .with_error_code(code)
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// Returns the error codes of each topic's partitions.
async fn commit(context: &Context, request: &TxnOffsetCommitRequest) -> Result<Vec<Vec<i16>>, ResponseError> {
    let access = Access::open(context, &request.group_id).await?;
    let fence = access.coordinator.fence();
    let id = Id::anywhere(context, &request.transactional_id)?;
    let sender = Producer(request.producer_id.0, request.producer_epoch);
    let group = Participants::of_group(access.id);
    let transaction = match id.open_with(sender, &group, context.version >= ADDS_GROUP).await {
        Ok(Some(transaction)) => transaction,
        Ok(None) if context.version >= KNOWS_ABORTABLE => return Err(ResponseError::TransactionAbortable),
        Ok(None) => return Err(ResponseError::InvalidTxnState),
        // Not all clients try again after this error here.
        Err(ResponseError::ConcurrentTransactions) => return Err(ResponseError::CoordinatorNotAvailable),
        Err(error) => return Err(error),
    };
    check_member(&access, request).await?;
    let mut codes = Vec::new();
    for some in request.topics.chunks(TOPICS_AT_ONCE) {
        let mut queued = Vec::new();
        for topic in some {
            let partitions = topic.partitions.iter();
            let wanted = partitions.map(|one| {
                wanted(one.partition_index, one.committed_offset, one.committed_metadata.as_deref())
            });
            queued.push(queue(&access, &topic.name, wanted.collect(), Some((&transaction, fence))).await);
        }
        codes.extend(join_all(queued).await);
    }
    // A member that got the partitions during the write has not seen these offsets, so they must not be committed.
    check_member(&access, request).await?;
    Ok(codes)
}

/// Unlike OffsetCommit, this takes a sender that names no member, and one whose group waits for its assignment.
async fn check_member(access: &Access<'_>, request: &TxnOffsetCommitRequest) -> Result<(), ResponseError> {
    let instance_id = request.group_instance_id.as_deref();
    let sender = Sender::new(&request.member_id, instance_id, request.generation_id_or_member_epoch);
    if sender.epoch < 0 && sender.member_id.is_empty() && instance_id.is_none() {
        return Ok(());
    }
    let partitions = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| (topic.name.as_str(), one.partition_index)));
    let checked =
        match access.groups().update(access.id, |group, now| group.check_commit(now, sender, partitions)) {
            Err(ResponseError::RebalanceInProgress) => Ok(()),
            Err(ResponseError::StaleMemberEpoch) => Err(ResponseError::IllegalGeneration),
            other => other,
        };
    access.confirm(checked).await
}
