//! ShareFetch: settles what the client acknowledges, and then leases the next records.

use std::collections::BTreeMap;

use kafka_protocol::{
    ResponseError,
    messages::{ShareFetchRequest, ShareFetchResponse},
};

use super::{
    acknowledge::{self, Acks},
    answer::Answer,
    lease::add_records,
    session::{CLOSE, OPEN, Place},
    sessions,
};
use crate::{
    context::Context,
    fault::{Fault, Result},
};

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
    let mut answer = Answer::after(settled);
    if epoch == CLOSE {
        sessions::end(&context.shared, &handle).await;
    } else if !request.is_renew_ack && request.max_records > 0 {
        add_records(context, &handle, request, &mut answer).await;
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
