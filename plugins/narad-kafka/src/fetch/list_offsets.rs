//! ListOffsets: the ends of partitions, and records by their timestamp.

use std::collections::HashSet;

use futures_util::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        ListOffsetsRequest, ListOffsetsResponse,
        list_offsets_request::ListOffsetsPartition,
        list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
    },
};
use narad_broker::{BrokerError, Created};

use crate::{
    context::Context,
    partitions::{READ_COMMITTED, fault_of, is_node, partition_id, read_error, short_name},
};

/// The timestamps that stand for a question.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// Narad has no remote tier: a bucket is a copy of the whole log.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// How many partitions are asked together. Opening one can wait for an fsync, and they share the check of their bucket.
const AT_ONCE: usize = 64;

pub(crate) async fn list_offsets(context: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut seen = HashSet::new();
    let mut repeated = HashSet::new();
    for topic in &request.topics {
        let keys = topic.partitions.iter().map(|asked| (short_name(&topic.name), asked.partition_index));
        repeated.extend(keys.filter(|key| !seen.insert(*key)));
    }
    let is_committed = request.isolation_level == READ_COMMITTED;
    let mut response = ListOffsetsResponse::default();
    for topic in &request.topics {
        let name = short_name(&topic.name);
        let mut answered = ListOffsetsTopicResponse::default().with_name(topic.name.clone());
        for some in topic.partitions.chunks(AT_ONCE) {
            let answers = some.iter().map(|asked| {
                answer(context, name, asked, is_committed, repeated.contains(&(name, asked.partition_index)))
            });
            answered.partitions.extend(join_all(answers.collect::<Vec<_>>()).await);
        }
        response.topics.push(answered);
    }
    response
}

/// Returns the first version of the request that may have this timestamp.
fn first_version(timestamp: i64) -> i16 {
    match timestamp {
        EARLIEST.. => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        _ => i16::MAX,
    }
}

async fn answer(
    context: &Context,
    topic: &str,
    asked: &ListOffsetsPartition,
    is_committed: bool,
    is_repeated: bool,
) -> ListOffsetsPartitionResponse {
    let answer = ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
    let partition = partition_id(asked.partition_index);
    let failed = |error| read_error(&fault_of(error, is_node(context))).code();
    let wanted = match asked.timestamp {
        _ if is_repeated => return answer.with_error_code(ResponseError::InvalidRequest.code()),
        question if context.version < first_version(question) => {
            return answer.with_error_code(ResponseError::UnsupportedVersion.code());
        }
        LATEST if is_committed => {
            return match context.session.stable_offset_here(topic, partition).await {
                Ok(stable) => answer.with_offset(stable.to_i64()),
                Err(error) => answer.with_error_code(failed(error)),
            };
        }
        question @ (LATEST | EARLIEST | EARLIEST_LOCAL | LATEST_TIERED) => {
            return match context.session.bounds_here(topic, partition).await {
                Ok(_) if question == LATEST_TIERED => answer,
                Ok(kept) => {
                    answer.with_offset(if question == LATEST { kept.end } else { kept.start }.to_i64())
                }
                Err(error) => answer.with_error_code(failed(error)),
            };
        }
        MAX_TIMESTAMP => Created::Last,
        unix_ms => Created::Since(unix_ms),
    };
    let search = match is_committed {
        true => context.session.find_created_here(topic, partition, wanted),
        false => context.session.find_uncommitted_here(topic, partition, wanted),
    };
    let found = tokio::select! {
        biased;
        found = search => found,
        _ = context.shared.stop.begun() => Err(BrokerError::ShuttingDown),
    };
    match found {
        Ok(Some(found)) => answer.with_offset(found.offset.to_i64()).with_timestamp(found.unix_ms),
        Ok(None) => answer,
        Err(error) => answer.with_error_code(failed(error)),
    }
}
