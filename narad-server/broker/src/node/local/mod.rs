//! The local shards of this node, and the orders for local partitions. `routing/local/mod.rs` says what a local shard is.
//!
//! | file | what it does |
//! | --- | --- |
//! | `own.rs` | finds, opens and closes the local shards of this process |
//! | `orders.rs` | moves a partition to a node, makes a topic shared, and forgets a node |
//! | `plan.rs` | at the leader: empties the shards that are drained or forgotten |

mod orders;
mod own;
mod plan;

pub(crate) use self::orders::{forget, order_move_to_node, share};
pub(super) use self::own::OwnShards;
