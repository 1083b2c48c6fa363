//! One data directory: its partitions and its files.

pub(crate) mod bucket;
pub(crate) mod catalog;
pub(crate) mod data_dir;
pub(crate) mod durability;
pub(crate) mod former_codecs;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod idempotency;
pub(crate) mod keys;
pub(crate) mod loss;
pub(crate) mod partition_gauges;
pub(crate) mod plugins;
pub(crate) mod retention;
pub(crate) mod reused_offsets;
pub(crate) mod running_calls;
pub(crate) mod stats;
pub(crate) mod stored;
pub(crate) mod upgrade;
pub(crate) mod waiting;
