//! Compaction of narad logs by key.
//!
//! | name | keeps |
//! | --- | --- |
//! | `latest` | the latest record of each key |
//! | `tombstones` | every record, until a tombstone deletes its key |
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//! use narad_compaction::ByKey;
//! use narad_core::plugin::CompactionPolicy;
//!
//! let policy: Arc<dyn CompactionPolicy> = Arc::new(ByKey::latest().max_delay(Duration::from_secs(3600)));
//! assert_eq!(policy.name(), "latest");
//! ```
//!
//! Put it into `LogOptions::compaction`, or name it in a topic's settings. [`ByKey`] says exactly what is kept.

mod config;
mod policy;

pub use config::register;
pub use policy::ByKey;
