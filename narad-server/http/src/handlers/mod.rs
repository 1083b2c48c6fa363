//! The request handlers, one file per group of routes.

pub(crate) mod access_keys;
pub(crate) mod activity;
pub(crate) mod append;
pub(crate) mod apply;
pub(crate) mod backups;
pub(crate) mod batch;
pub(crate) mod children;
pub(crate) mod cluster;
pub(crate) mod compaction;
pub(crate) mod console;
pub(crate) mod directories;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod local_partitions;
pub(crate) mod message_json;
pub(crate) mod messages;
pub(crate) mod redrive;
pub(crate) mod replay;
pub(crate) mod restores;
pub(crate) mod schemas;
pub(crate) mod seek;
pub(crate) mod settle;
pub(crate) mod tokens;
pub(crate) mod topics;
pub(crate) mod trim;
pub(crate) mod users;
