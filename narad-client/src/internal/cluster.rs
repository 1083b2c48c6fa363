//! Requests about a cluster.

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Client, Result, http::Success, model::Member};

/// A shard of a cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct Shard {
    pub shard: u32,
    pub owner_node: Option<String>,
    pub partitions: u64,
}

/// A node with what it says about itself.
#[derive(Debug, Serialize, Deserialize)]
pub struct DetailedMember {
    #[serde(flatten)]
    pub member: Member,
    pub node_status: Option<NodeStatus>,
    pub status_error: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub dispatch_backlog: u64,
    pub degraded: Vec<String>,
}

/// What a drain would do.
#[derive(Debug, Serialize, Deserialize)]
pub struct Trial {
    pub would_decommission: bool,
    pub reasons: Vec<Reason>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Reason {
    pub code: String,
    pub message: String,
}

/// The move of a partition to another shard.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionMove {
    pub topic: String,
    pub partition: u32,
    pub from_shard: Option<u32>,
    pub to_shard: Option<u32>,
    pub from: Option<String>,
    pub to: Option<String>,
    pub state: String,
    pub blocked: Option<String>,
}

/// A node that was forgotten.
#[derive(Debug, Serialize, Deserialize)]
pub struct Forgotten {
    pub id: String,
    pub lost_partitions: Vec<LostPartition>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LostPartition {
    pub topic: String,
    pub partition: u32,
}

#[derive(Deserialize)]
struct Moves {
    moves: Vec<PartitionMove>,
}

impl Client {
    pub async fn detailed_members(&self) -> Result<Vec<DetailedMember>> {
        #[derive(Deserialize)]
        struct List {
            members: Vec<DetailedMember>,
        }
        let request = self.request(Method::GET, &["cluster", "members"])?.query(&[("detail", true)]);
        Ok(self.json::<List>(request).await?.members)
    }

    pub async fn moves(&self) -> Result<Vec<PartitionMove>> {
        Ok(self.json::<Moves>(self.request(Method::GET, &["cluster", "moves"])?).await?.moves)
    }

    /// Orders a partition to move to another shard.
    pub async fn move_partition(&self, topic: &str, partition: u32, shard: u32) -> Result<()> {
        let body = json!({ "topic": topic, "partition": partition, "shard": shard });
        self.order_move(&body).await.map(drop)
    }

    /// Orders the moves that spread one topic or all. Returns all moves that are not finished.
    pub async fn spread(&self, topic: Option<&str>) -> Result<Vec<PartitionMove>> {
        let request = self.request(Method::POST, &["cluster", "spread"])?.json(&json!({ "topic": topic }));
        Ok(self.json::<Moves>(request.expecting(Success::ACCEPTED)).await?.moves)
    }

    pub async fn shards(&self) -> Result<Vec<Shard>> {
        #[derive(Deserialize)]
        struct List {
            shards: Vec<Shard>,
        }
        Ok(self.json::<List>(self.request(Method::GET, &["cluster", "shards"])?).await?.shards)
    }

    /// Begins the drain of a node, or cancels it.
    pub async fn set_draining(&self, node: &str, is_draining: bool) -> Result<()> {
        let method = if is_draining { Method::POST } else { Method::DELETE };
        let request = self.request(method, &["cluster", "members", node, "decommission"])?;
        self.send(request.expecting(Success::NO_CONTENT)).await.map(drop)
    }

    pub async fn try_drain(&self, node: &str) -> Result<Trial> {
        let request = self.request(Method::POST, &["cluster", "members", node, "decommission"])?;
        self.json(request.query(&[("dry_run", true)])).await
    }

    pub async fn forget(&self, node: &str, accepts_loss: bool) -> Result<Forgotten> {
        let request = self.request(Method::POST, &["cluster", "members", node, "forget"])?;
        self.json(request.query(&[("accept_loss", accepts_loss)])).await
    }

    /// Hands the shard of a partition over to a node, and returns the shard. A local partition has none, and moves.
    pub async fn begin_move(&self, topic: &str, partition: u32, to: &str) -> Result<Option<u32>> {
        self.order_move(&json!({ "topic": topic, "partition": partition, "to": to })).await
    }

    async fn order_move(&self, body: &Value) -> Result<Option<u32>> {
        #[derive(Deserialize)]
        struct Move {
            shard: Option<u32>,
            to: Option<String>,
        }
        let request = self.request(Method::POST, &["cluster", "moves"])?.json(body);
        match self.json(request.expecting(Success::ACCEPTED)).await? {
            Move { shard: None, to: None } => {
                Err(self.not_understood("POST cluster/moves".into(), "it names no shard and no node".into()))
            }
            Move { shard, .. } => Ok(shard),
        }
    }
}
