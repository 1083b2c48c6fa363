//! Retention by size: a partition of a narad log, or a whole topic, keeps its newest bytes up to a bound.
//!
//! | name | deletes | configuration |
//! | --- | --- | --- |
//! | `size` | the oldest segments of a partition, while it holds more than its bound | `max`: the bound of each partition; `topic_max`: the bound of the topic, shared equally; `min`, instead of these: what each partition keeps at least. Bytes, or a size such as `"10GiB"` |
//!
//! ```
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//! use serde_json::json;
//!
//! let mut registry = Registry::new();
//! narad_retention_size::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("orders"));
//! let policy = registry.build_retention(&json!({ "name": "size", "topic_max": "30GiB" }), &context)?;
//! assert_eq!(policy.name(), "size");
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! [`Size`] says exactly what is kept.

mod config;
mod policy;

pub use config::{SizeConfig, register};
pub use policy::Size;
