//! The cluster as Kafka's clients see it: its id, its nodes and its controller.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, DescribeClusterRequest, DescribeClusterResponse,
        describe_cluster_response::DescribeClusterBroker,
    },
    protocol::StrBytes,
};
use narad_broker::{Action, Topic, security::Caller};
use tokio::time::timeout;

use crate::{
    context::Context,
    fault::{Fault, Result},
    ids::Node,
};

/// How long a request waits for the cluster's id. The first one stores it, and a disk or a bucket can hang.
const ID_TIMEOUT: Duration = Duration::from_secs(2);
/// The values of `endpoint_type`.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The bits of Kafka's operations.
const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// The members that listen for Kafka's clients.
pub(super) struct Nodes {
    pub(super) all: Vec<Node>,
    /// Any node takes admin requests, so this is the one that answers, while it is a member.
    pub(super) controller: BrokerId,
}

impl Nodes {
    pub(super) fn of(context: &Context) -> Self {
        let mut nodes = Self { all: Vec::new(), controller: BrokerId(-1) };
        for member in context.session.members() {
            let Some(node) = Node::of(&member, context) else { continue };
            if nodes.all.is_empty() || *member.id == *context.shared.broker.node_id() {
                nodes.controller = node.id;
            }
            nodes.all.push(node);
        }
        nodes
    }

    /// Returns the id of the member with this number, if it listens.
    pub(super) fn id_of(&self, number: u32) -> Option<BrokerId> {
        self.all.iter().map(|node| node.id).find(|id| i64::from(id.0) == i64::from(number))
    }
}

/// Returns the cluster's id in Kafka's form: 16 bytes in base64.
pub(super) async fn cluster_id(context: &Context) -> Result<StrBytes> {
    let late = |_| Fault::new(ResponseError::RequestTimedOut, "the cluster's id is not stored yet");
    let number = timeout(ID_TIMEOUT, context.session.broker_id()).await.map_err(late)??;
    Ok(URL_SAFE_NO_PAD.encode([*b"narad.id", number.to_be_bytes()].concat()).into())
}

/// Returns what `caller` may do with the cluster.
pub(super) fn cluster_operations(caller: &Caller) -> i32 {
    DESCRIBE | DESCRIBE_CONFIGS | IDEMPOTENT_WRITE | if caller.is_admin() { CREATE } else { 0 }
}

/// Returns what `caller` may do with a topic that it sees.
pub(super) fn topic_operations(caller: &Caller, topic: &Topic) -> i32 {
    let granted = [
        (caller.may(Action::Consume, &topic.name), READ),
        (caller.may(Action::Produce, &topic.name), WRITE),
        (caller.may(Action::Create, &topic.name), CREATE),
        (caller.owns(topic), DELETE | ALTER | ALTER_CONFIGS),
    ];
    granted.iter().filter(|(may, _)| *may).fold(DESCRIBE | DESCRIBE_CONFIGS, |all, (_, bits)| all | bits)
}

pub(crate) async fn describe_cluster(
    context: &Context,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default();
    let id = match request.endpoint_type {
        BROKERS => cluster_id(context).await,
        CONTROLLERS => {
            Err(Fault::new(ResponseError::MismatchedEndpointType, "this is a broker: use bootstrap.servers"))
        }
        other => {
            Err(Fault::new(ResponseError::UnsupportedEndpointType, format!("no endpoint has type {other}")))
        }
    };
    let mut response = match id {
        Ok(id) => response.with_cluster_id(id),
        Err(fault) => return response.with_error_code(fault.code()).with_error_message(fault.message()),
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cluster_operations(context.session.caller());
    }
    let nodes = Nodes::of(context);
    let broker = |node: Node| {
        DescribeClusterBroker::default().with_broker_id(node.id).with_host(node.host).with_port(node.port)
    };
    response.with_controller_id(nodes.controller).with_brokers(nodes.all.into_iter().map(broker).collect())
}
