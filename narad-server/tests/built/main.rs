//! Tests of the built `narad` on real files: killed, without disk space or file descriptors, and with failing system
//! calls.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

#[path = "../clean_env/mod.rs"]
mod clean_env;
#[path = "../real_broker/mod.rs"]
mod real_broker;
#[cfg(feature = "bucket")]
#[path = "../simulated_s3/mod.rs"]
mod simulated_s3;

mod backup;
#[cfg(feature = "bucket")]
mod bucket;
#[cfg(feature = "bucket")]
mod bucket_damage;
#[cfg(feature = "bucket")]
mod bucket_troubles;
mod crash_children;
mod crash_kill9;
mod damaged_directory;
mod disk_full;
mod few_descriptors;
mod field_descriptors;
#[cfg(target_os = "linux")]
mod fsync_budget;
mod hung_fsync;
#[cfg(feature = "bucket")]
mod local_topics;
mod lone_message;
mod missing_directory;
#[cfg(all(feature = "codec-aead", feature = "cluster", feature = "sqs"))]
mod releases;
mod repeated_requests;
mod serve_secured;
mod service_manager;
mod signals;
#[cfg(target_os = "linux")]
mod slow_bodies;
mod st_06_descriptor_limit;
#[cfg(target_os = "linux")]
mod standby_keys;
mod system_calls;
#[cfg(target_os = "linux")]
mod system_calls_at_start;
#[cfg(target_os = "linux")]
mod system_calls_by_number;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod time_slice;
mod tls;
#[cfg(feature = "codec-aead")]
mod unserved;
