//! Decides which shards this process serves, and changes where partitions lie.
//!
//! | file | what it does |
//! | --- | --- |
//! | `open.rs` | opens and closes the shards of this process |
//! | `host.rs` | lets the cluster give and take shards, and takes the calls of other nodes |
//! | `moves/` | moves a partition to another shard |
//! | `local/` | serves the shards on this node's disk, and empties those of drained nodes |
//! | `cluster.rs`, `status.rs` | the orders and reports for operators |

mod cluster;
mod host;
mod local;
mod moves;
mod open;
mod status;

pub use self::host::{Leave, ShardHost};
pub(crate) use self::{
    cluster::{cluster_report, order},
    local::{forget, order_move_to_node, share},
    moves::{abort_move, moves, order_move, spread},
    open::{Node, OpenDisk},
    status::node_statuses,
};
