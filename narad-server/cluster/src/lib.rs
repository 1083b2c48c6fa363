//! Makes a broker a node of a cluster. narad-server uses this crate; a custom broker gets it through the server's
//! `Builder`.
//!
//! etcd says only which nodes live and which node owns which shard. The bucket decides: each new owner fences the last
//! one there. So no message depends on etcd, and an empty etcd can replace a lost one.
//!
//! | module | what it does |
//! | --- | --- |
//! | `node` | joins a cluster, and leaves it |
//! | `bucket_id` | checks that this node has the cluster's bucket |
//! | `supervise` | compares etcd with what this node serves: claims shards, and starts hand-overs |
//! | `own` | the life of one shard on this node |
//! | `plan` | decides which node should get which shard, without I/O |
//! | `fitness` | the rule for a node that cannot work, without I/O |
//! | `checkup` | finds out what this node misses, for `fitness` |
//! | `meter` | measures the load of each shard, for `plan` |
//! | `lease` | keeps this node's lease alive, which proves its ownership |
//! | `writes` | writes to etcd, and notices when it refuses |
//! | `missing` | keeps other nodes in the view while etcd has lost their keys |
//! | `local` | the shards that lie on the disks of the members |
//! | `shared`, `state` | what these tasks share; the keys in etcd |
//! | `etcd`, `http2` | implement `coordinator` and `network`. Tests have simulated ones |
//!
//! This crate is a part of narad-server. Any release can change its items.

mod bucket_id;
mod checkup;
mod coordinator;
mod error;
mod etcd;
mod fitness;
mod http2;
mod lease;
mod local;
mod meter;
mod missing;
mod network;
mod node;
mod own;
mod plan;
mod shared;
mod state;
mod supervise;
#[cfg(feature = "testkit")]
pub mod testkit;
mod tls;
mod writes;

pub use self::{
    coordinator::{Coordinator, Entry, Listing, Write},
    error::Error,
    etcd::Etcd,
    http2::Http2,
    network::{Network, NetworkError},
    node::Node,
    shared::{Options, Services},
    tls::TlsFiles,
};
pub use crate::{etcd::with_login, http2::with_other_secret, tls::publish_expiry};
