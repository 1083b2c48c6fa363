//! Kafka's settings of topics, brokers and groups, and the requests that read and change them.

mod broker;
mod entry;
mod group;
mod keys;
mod policies;
mod requests;
mod topic;

pub(crate) use self::{
    entry::{Change, Changes},
    keys::max_batch_bytes,
    requests::{alter_configs, describe_configs, incremental_alter_configs},
    topic::TopicConfigs,
};
