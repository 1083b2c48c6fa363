//! Why a node cannot join its cluster, or cannot go on.

use narad_broker::BrokerError;

/// The way out if etcd remembers the wrong bucket.
const BEGIN_ANEW: &str =
    "If this node has the right bucket, stop all nodes, and start them on it with a new cluster.name";

/// Why a node cannot join its cluster, or cannot go on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting cannot be used.
    #[error("{key}: {reason}")]
    Setting {
        /// The setting.
        key: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The other nodes use another bucket.
    #[error(
        "the cluster keeps its data in {theirs}, and this node was given {ours}: check --bucket and cluster.name. {BEGIN_ANEW}"
    )]
    OtherBucket {
        /// The URL that etcd has.
        theirs: String,
        /// The URL of this node.
        ours: String,
    },
    /// The URL leads this node to another bucket than the other nodes.
    #[error(
        "at this node, {url} is not the bucket that the cluster has used: check the store's endpoint and the credentials. {BEGIN_ANEW}"
    )]
    OtherStore {
        /// The URL.
        url: String,
    },
    /// The bucket is in use by a cluster with another etcd or another name.
    #[error(
        "node {name} at {addr} uses this bucket, and is no member of this cluster: check --etcd and cluster.name"
    )]
    OtherCluster {
        /// The leader of that cluster.
        name: String,
        /// Where its nodes reach it.
        addr: String,
    },
    /// A living node has this node's name.
    #[error("the node at {addr} has the name {name} already: give each node its own node.id")]
    NameInUse {
        /// The name.
        name: String,
        /// Where clients reach the other node.
        addr: String,
    },
    /// A living node speaks another protocol.
    #[error("node {name} runs narad {version}, which cannot work together with this version")]
    OtherVersion {
        /// That node.
        name: String,
        /// Its version.
        version: String,
    },
    /// A living node does not let this one in.
    #[error("node {name} does not let this node in: {reason}")]
    Refused {
        /// That node.
        name: String,
        /// Why.
        reason: String,
    },
    /// A shard cannot be opened, and no retry would help.
    #[error("shard {shard}: {reason}")]
    Shard {
        /// The shard.
        shard: u32,
        /// Why.
        reason: String,
    },
    /// The local directory cannot be used, or this node lacks a plugin or a key that a topic needs.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}
