//! How Kafka's clients name topics and nodes.

use kafka_protocol::{
    messages::{BrokerId, TopicName},
    protocol::StrBytes,
};
use narad_broker::{
    Topic,
    front_end::{Address, Section},
    internal::cluster::Member,
};
use uuid::Uuid;

use crate::{Settings, context::Context, partitions::is_node};

/// The first half of each topic id. It keeps the ids apart from those that Kafka reserves.
const TOPIC_PREFIX: u64 = u64::from_be_bytes(*b"narad.id");

/// Returns the id by which clients know `topic`.
pub(crate) fn topic_id(topic: &Topic) -> Uuid {
    Uuid::from_u64_pair(TOPIC_PREFIX, topic.id.get())
}

/// Returns the number of Narad's `id` in a topic id. `None` if this broker cannot have given it out.
pub(crate) fn topic_number(id: Uuid) -> Option<u64> {
    let (prefix, number) = id.as_u64_pair();
    (prefix == TOPIC_PREFIX).then_some(number)
}

/// Copies `text` for a field of an answer.
pub(crate) fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}

/// Copies `name` for a field of an answer.
pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A member of the cluster, and where the client of a request reaches it.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) host: StrBytes,
    pub(crate) port: i32,
}

impl Node {
    /// Returns `None` for a member that does not listen for Kafka's clients.
    pub(crate) fn of(member: &Member, context: &Context) -> Option<Self> {
        let id = BrokerId(i32::try_from(member.number).ok()?);
        let at =
            |address: &Address| Some(Self { id, host: text(address.host()?), port: address.port().into() });
        if *member.id != *context.shared.broker.node_id() {
            return at(&member.front_ends.get(Settings::NAME)?.parse().ok()?);
        }
        if let Some(advertise) = &context.shared.settings.advertise {
            return at(advertise);
        }
        let local = context.connection.local;
        // Clients check the certificate against this host. In a cluster, the name they asked for may lead to any node.
        let name = context.connection.tls_name.clone().filter(|_| !is_node(context));
        let host = name.unwrap_or_else(|| local.ip().to_canonical().to_string());
        Some(Self { id, host: host.into(), port: local.port().into() })
    }
}
