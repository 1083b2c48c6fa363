//! FindCoordinator, for every kind of group and for transactions.

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator_response::Coordinator,
    },
    protocol::StrBytes,
};

use crate::{
    context::Context,
    fault::{Fault, Result},
    groups::access::{group_fault, name_of},
    ids::Node,
    transactions,
};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub(crate) async fn find_coordinator(
    context: &Context,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.version < 4 {
        let found = answer(context, request.key_type, request.key).await;
        return FindCoordinatorResponse::default()
            .with_error_code(found.error_code)
            .with_error_message(found.error_message)
            .with_node_id(found.node_id)
            .with_host(found.host)
            .with_port(found.port);
    }
    let mut coordinators = Vec::new();
    for key in request.coordinator_keys {
        coordinators.push(answer(context, request.key_type, key).await);
    }
    FindCoordinatorResponse::default().with_coordinators(coordinators)
}

async fn answer(context: &Context, key_type: i8, key: StrBytes) -> Coordinator {
    let found = find(context, key_type, &key).await;
    let answer = Coordinator::default().with_key(key);
    match found {
        Ok(node) => {
            answer.with_node_id(node.id).with_host(node.host).with_port(node.port).with_error_message(None)
        }
        Err(fault) => answer
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(fault.code())
            .with_error_message(fault.message()),
    }
}

async fn find(context: &Context, key_type: i8, key: &str) -> Result<Node> {
    let name = match key_type {
        GROUP => name_of(key).ok(),
        TRANSACTION => transactions::name_of(key).ok(),
        other => {
            return Err(Fault::new(ResponseError::InvalidRequest, format!("there is no key type {other}")));
        }
    };
    let session = &context.session;
    let member = match name {
        Some(name) => session.coordinator_of(&name).await.map_err(group_fault)?.map(|owner| owner.member),
        // Clients repeat a failed search for ever, but report the refusal of their next request. Any node refuses it.
        None => session.members().into_iter().find(|member| *member.id == *context.shared.broker.node_id()),
    };
    let away = || {
        Fault::new(ResponseError::CoordinatorNotAvailable, "the coordinator is away, or has no kafka.addr")
    };
    member.and_then(|member| Node::of(&member, context)).ok_or_else(away)
}
