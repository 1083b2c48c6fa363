//! AlterShareGroupOffsets and DeleteShareGroupOffsets: move a share group without members, or remove it from a topic.

use futures_util::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsResponse,
        alter_share_group_offsets_request::{
            AlterShareGroupOffsetsRequestPartition as Wanted, AlterShareGroupOffsetsRequestTopic,
        },
        alter_share_group_offsets_response::{
            AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
        },
        delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic,
    },
};
use narad_broker::{BrokerError, Offset, Seek, SeekTo, Session};
use uuid::Uuid;

use super::share::not_a_share_group;
use crate::{
    context::Context,
    fault::{Fault, Reasons, Result},
    groups::{access::Access, idle_shares::check_unused, protocol::Group},
    ids::topic_id,
    partitions::{partition_id, short_name},
    share::Name,
};

/// How many partitions are moved together, so that they share an fsync.
const AT_ONCE: usize = 64;

/// Returns the name of a group that this node coordinates, and that has no members.
async fn idle(context: &Context, id: &str) -> Result<Name> {
    let name = Name::new(id)?;
    Access::open(context, id).await?.groups().read(id, |group| match group {
        _ if !group.has_members() => Ok(name),
        Group::Share(_) => Err(Fault::new(ResponseError::NonEmptyGroup, format!("group {id} has members"))),
        _ => Err(not_a_share_group()),
    })
}

/// Like [`idle`], for a group that a topic has. So a misspelt id is not taken for a wrong topic.
async fn existing(context: &Context, id: &str) -> Result<Name> {
    let name = idle(context, id).await?;
    if name.topics(&context.session).await?.is_empty() {
        return Err(Fault::new(ResponseError::GroupIdNotFound, format!("no topic has the share group {id}")));
    }
    Ok(name)
}

/// Returns the id of a topic that the caller may consume.
async fn id_of(session: &Session, topic: &str) -> Result<Uuid> {
    session.consumer(topic)?;
    match session.shared_topic(topic).await {
        Err(BrokerError::TopicName(name)) => Err(BrokerError::NoTopic(name).into()),
        found => Ok(topic_id(&*found?)),
    }
}

pub(crate) async fn alter_share_group_offsets(
    context: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut response = AlterShareGroupOffsetsResponse::default();
    let name = match idle(context, &request.group_id).await {
        Ok(name) => name,
        Err(fault) => return response.with_error_code(fault.code()).with_error_message(fault.message()),
    };
    let mut reasons = Reasons::default();
    for asked in &request.topics {
        response.responses.push(alter_topic(context, &name, asked, &mut reasons).await);
    }
    response
}

async fn alter_topic(
    context: &Context,
    name: &Name,
    asked: &AlterShareGroupOffsetsRequestTopic,
    reasons: &mut Reasons,
) -> AlterShareGroupOffsetsResponseTopic {
    let topic = short_name(&asked.topic_name);
    let prepare = async {
        let id = id_of(&context.session, topic).await?;
        name.add_to(context, topic).await?;
        Ok::<_, Fault>(id)
    };
    let prepared = prepare.await;
    let mut answer = AlterShareGroupOffsetsResponseTopic::default()
        .with_topic_name(asked.topic_name.clone())
        .with_topic_id(prepared.clone().unwrap_or_default());
    for some in asked.partitions.chunks(AT_ONCE) {
        let faults = match &prepared {
            Ok(_) => {
                join_all(Vec::from_iter(some.iter().map(|one| seek(&context.session, name, topic, one))))
                    .await
            }
            Err(fault) => vec![Err(fault.clone()); some.len()],
        };
        for (wanted, outcome) in some.iter().zip(faults) {
            let fault = outcome.err().map(|fault| reasons.limit(&fault));
            let partition = AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(wanted.partition_index)
                .with_error_code(fault.as_ref().map_or(0, Fault::code))
                .with_error_message(fault.as_ref().and_then(Fault::message));
            answer.partitions.push(partition);
        }
    }
    answer
}

async fn seek(session: &Session, name: &Name, topic: &str, wanted: &Wanted) -> Result<()> {
    let out_of_range = |reason: String| Fault::new(ResponseError::OffsetOutOfRange, reason);
    let offset = Offset::from_i64(wanted.start_offset)
        .ok_or_else(|| out_of_range(format!("the offset {} is negative", wanted.start_offset)))?;
    let seek = Seek {
        group: name.in_v1().map(str::to_owned),
        partition: Some(partition_id(wanted.partition_index)),
        to: SeekTo::Offset(offset),
        is_dry_run: false,
    };
    match session.seek(topic, seek).await {
        Err(error @ BrokerError::Invalid { name: "offset", .. }) => Err(out_of_range(error.to_string())),
        sought => Ok(sought.map(drop)?),
    }
}

pub(crate) async fn delete_share_group_offsets(
    context: &Context,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let mut response = DeleteShareGroupOffsetsResponse::default();
    let name = match existing(context, &request.group_id).await {
        Ok(name) => name,
        Err(fault) => return response.with_error_code(fault.code()).with_error_message(fault.message()),
    };
    let mut reasons = Reasons::default();
    for asked in request.topics {
        let removed = remove(&context.session, &name, short_name(&asked.topic_name)).await;
        let topic = DeleteShareGroupOffsetsResponseTopic::default().with_topic_name(asked.topic_name);
        response.responses.push(match removed.map_err(|fault| reasons.limit(&fault)) {
            Ok(id) => topic.with_topic_id(id),
            Err(fault) => topic.with_error_code(fault.code()).with_error_message(fault.message()),
        });
    }
    response
}

/// Returns the id of the topic.
async fn remove(session: &Session, name: &Name, topic: &str) -> Result<Uuid> {
    let id = id_of(session, topic).await?;
    let is_default = || Fault::new(ResponseError::InvalidRequest, "the default group can only be moved");
    let group = name.in_v1().ok_or_else(is_default)?;
    check_unused(session, topic, group).await?;
    session.consumer(topic)?.delete_group(group).await?;
    Ok(id)
}
