//! Sync policies for narad logs. They decide when to sync records that were appended but not committed, and how long a
//! commit waits for others.
//!
//! A commit always syncs, whatever the policy. A crash can only lose records that were appended with `Log::append`.
//!
//! | name | a crash of the process loses | a power loss, or a crash of the system, loses | configuration |
//! | --- | --- | --- | --- |
//! | `every-write` | unwritten records | unwritten records | |
//! | `adaptive` | unwritten records | the records of up to `max_wait`, at most `max_unsynced`. The faster the disk, the fewer | `share`, `min_wait`, `max_wait`, `max_unsynced` |
//! | `never` | unwritten records | everything since the last commit, new segment or close: up to 64 MiB by default | |
//! | `budget` | unwritten records | as `batched`. Commits wait, so that the disk gets few fsyncs | `fsyncs_per_second` |
//! | `batched` (in `narad-core`) | unwritten records | the records of one second, at most 8 MiB | |
//!
//! The engine writes appended records after 100 ms, 1,000 records or 1 MiB. Until then they are in the memory of the
//! process, and it asks no policy. After that the system has them, so a crash of the process no longer loses them.
//!
//! ```
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//! use serde_json::json;
//!
//! let mut registry = Registry::new();
//! narad_sync_policies::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("metrics"));
//! let policy = registry.build_sync(&json!({ "name": "adaptive", "max_wait": "5s" }), &context)?;
//! assert_eq!(policy.name(), "adaptive");
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```

mod adaptive;
mod budget;
mod config;
mod every_write;
mod never;

pub use adaptive::{Adaptive, AdaptiveLimits, LimitsError};
pub use budget::Budget;
pub use config::{AdaptiveConfig, register};
pub use every_write::EveryWrite;
pub use never::Never;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
