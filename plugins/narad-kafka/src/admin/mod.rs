//! Metadata, and the requests that manage topics. Any node takes them, except for DeleteRecords.

mod acls;
mod cluster;
mod configs;
mod metadata;
mod reserved;
mod storage;
mod topics;

pub(crate) use self::{
    acls::describe_acls,
    cluster::describe_cluster,
    configs::{RecordRules, alter_configs, describe_configs, incremental_alter_configs},
    metadata::metadata,
    storage::{delete_records, describe_log_dirs, list_partition_reassignments},
    topics::{create_partitions, create_topics, delete_topics},
};
