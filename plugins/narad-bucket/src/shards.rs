//! How a broker lays several data directories out in one bucket.

use object_store::path::Path;

/// The name of an owner begins with this if it is a node of a cluster. Such an owner sends no heartbeats.
pub const NODE: &str = "node:";

/// Returns the prefix of a shard of the broker at `prefix`.
pub fn prefix_of(prefix: &Path, shard: u32) -> Path {
    match shard {
        0 => prefix.clone(),
        _ => prefix.parts().chain(["shards".into(), shard.to_string().into()]).collect(),
    }
}
