//! Tests of the `narad` commands, run as processes.

mod backup;
mod batches;
mod bench;
mod compaction;
mod config;
mod failed_lines;
mod groups;
mod input;
mod log;
mod log_tails;
mod offsets;
mod pipe;
mod plugin;
mod proxy;
mod publish;
mod secrets;
mod self_signed;
mod server;
mod slow_link;
mod stub;
mod subscribe;
mod topic;
mod transactions;
mod upkeep;
mod user;
mod waiting;
