//! What a broker knows of its cluster. narad-cluster finds it out, and carries the calls between nodes.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use narad_core::identity::PartitionId;
pub use narad_meta::{MoveState, is_local_shard};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

/// A living node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its name.
    pub id: Arc<str>,
    /// A number below 2^31 that follows from its name alone. No other member has it.
    pub number: u32,
    /// Where clients reach its API. Empty for a single broker.
    pub addr: Arc<str>,
    /// Where clients reach each of its other front ends that listens, by name: `HOST:PORT`. A single broker that
    /// listens on every interface has `:PORT`, unless the front end advertises an address.
    pub front_ends: BTreeMap<String, String>,
    /// Its version of Narad.
    pub version: Arc<str>,
    /// True if it gives its shards away and takes no others.
    pub is_draining: bool,
}

impl Member {
    /// Creates a member that has no front ends yet.
    pub fn new(id: &str, addr: &str, version: &str, is_draining: bool) -> Self {
        let (number, front_ends) = (Self::number_of(id), BTreeMap::new());
        Self { id: id.into(), number, addr: addr.into(), front_ends, version: version.into(), is_draining }
    }

    /// Returns the number of the member called `id`. Clients remember it, so this must never change.
    pub fn number_of(id: &str) -> u32 {
        Sha256::digest(id).first_chunk().map_or(0, |&bytes| u32::from_be_bytes(bytes) >> 1)
    }
}

/// The member that serves a partition, or coordinates a name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The member.
    pub member: Member,
    /// Grows with each hand-over, takeover and move. The upper 32 bits count the moves of the partition. The lower ones
    /// are the epoch of its shard, which is 0 in a single broker.
    pub epoch: u64,
}

/// A cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct View {
    /// The living nodes, sorted by name.
    pub members: Vec<Member>,
    /// The name of the owner of each shard. The owner of shard 0 is the leader.
    pub owners: Vec<Option<Arc<str>>>,
    /// The local shards of the members, by number.
    pub local_shards: BTreeMap<u32, LocalShard>,
    /// The epoch of each shard, while its owner serves it.
    pub epochs: Vec<Option<u64>>,
    /// The shards that their owner gives away, or has been given and does not serve yet.
    pub hand_overs: Vec<u32>,
}

impl View {
    /// Returns the member called `id`.
    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.iter().find(|member| *member.id == *id)
    }

    /// Returns the owner of a shard.
    pub fn owner(&self, shard: u32) -> Option<&Member> {
        match self.owners.get(shard as usize) {
            Some(owner) => self.member(owner.as_deref()?),
            None => self.member(&self.local_shards.get(&shard)?.node),
        }
    }

    /// Returns the shards that the member `id` owns.
    pub fn shards_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = u32> + 'a {
        (0..).zip(&self.owners).filter(move |(_, owner)| owner.as_deref() == Some(id)).map(|(shard, _)| shard)
    }
}

/// A cluster with the load of its shards.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterReport {
    /// Its nodes, and the owners of its shards.
    pub view: View,
    /// How many partitions each shard keeps.
    pub partitions: Vec<u64>,
    /// The partitions that lie on the disks of nodes, by topic and partition.
    pub local: Vec<LocalPartition>,
}

/// A shard on the disk of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalShard {
    /// The member that has it.
    pub node: Arc<str>,
    /// True if an operator drains the node. One that only stops keeps its partitions.
    pub is_drained: bool,
    /// True if the node takes more partitions.
    pub is_willing: bool,
}

/// A partition of a `local` topic, which lies on the disk of one node.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct LocalPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The node that has its files, or had them last.
    pub node: Arc<str>,
    /// True if no living node has its files.
    pub is_away: bool,
    /// Why it cannot leave its node now, if that is known.
    pub obstacle: Option<Obstacle>,
}

/// Why a local partition cannot leave its node.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Obstacle {
    /// No node takes local partitions.
    NoReceiver,
    /// The last attempt of its move has failed for this reason.
    MoveBlocked(String),
}

/// What a node says about itself.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// How many accepted messages are not in their partitions yet.
    pub backlog: u64,
    /// What does not work, each with the reason.
    pub degraded: Vec<String>,
}

/// The move of a partition to another shard, from its order until it is finished.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct PartitionMove {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The shard that has the partition.
    pub from: u32,
    /// The shard that is to have it.
    pub to: u32,
    /// The node of `from`. `None` while a shard in the bucket has no owner.
    pub from_node: Option<Arc<str>>,
    /// The node of `to`. `None` while a shard in the bucket has no owner.
    pub to_node: Option<Arc<str>>,
    /// How far it is.
    pub state: MoveState,
    /// Why it is blocked.
    pub error: Option<String>,
}

/// What an operator asks of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// The node gives its shards away, and takes no others.
    Drain(String),
    /// The node takes shards again.
    CancelDrain(String),
    /// The shard goes to the node, and stays until that is drained or ends.
    Place {
        /// The shard.
        shard: u32,
        /// The node.
        node: String,
    },
}

/// Why a call to another node has no answer.
#[derive(Debug, Clone)]
pub enum CallError {
    /// The node never got it.
    NotSent(String),
    /// The node may have got it.
    Lost(String),
}

/// The cluster of a node.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// Watches the nodes and the owners. While etcd is away, the last view stays.
    fn view(&self) -> watch::Receiver<Arc<View>>;

    /// Brings the view up to date. Returns false if that is not possible now.
    async fn refresh_view(&self) -> bool;

    /// Returns the keys in etcd, for a node that is cut off from it. `None` unless this node has just heard from etcd.
    fn etcd_keys(&self) -> Option<Bytes> {
        None
    }

    /// Returns true if this node knows that it owned `shard` a moment ago.
    fn has_proof(&self, shard: u32) -> bool;

    /// Tells the other nodes which local shards this one has.
    fn announce(&self, local_shards: Vec<u32>) {
        _ = local_shards;
    }

    /// Returns a number that stays the same while this node is a member without a break. `None` unless the node knows
    /// that it was a member a moment ago.
    fn membership(&self) -> Option<i64> {
        None
    }

    /// Tells all nodes where clients reach a front end of this one.
    fn advertise(&self, front_end: &str, addr: &str) {
        _ = (front_end, addr);
    }

    /// Returns why this node cannot work while others can. It is not ready then.
    fn why_unfit(&self) -> Option<String> {
        None
    }

    /// Returns what does not work, in one sentence each.
    fn troubles(&self) -> Vec<String>;

    /// Passes `request` to `ShardHost::answer` of `node`. Dropping the future drops that call too. There is no timeout.
    async fn call(&self, node: &str, request: Bytes) -> Result<Bytes, CallError>;

    /// Makes `order` known to all nodes. Fails with the reason if that is not possible now.
    async fn order(&self, order: Order) -> Result<(), String>;
}
