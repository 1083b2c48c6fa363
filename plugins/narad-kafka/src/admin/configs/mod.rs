//! Kafka's settings of topics, brokers and groups, and the requests that read and change them.

mod broker;
mod entry;
mod group;
mod keys;
mod policies;
mod records;
mod requests;
mod topic;

pub(crate) use self::{
    entry::{Change, Changes},
    records::RecordRules,
    requests::{alter_configs, describe_configs, incremental_alter_configs},
    topic::TopicConfigs,
};
