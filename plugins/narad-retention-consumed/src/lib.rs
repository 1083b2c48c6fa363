//! Retention by consumption for narad logs. It deletes what all consumers have settled.
//!
//! | name | deletes | configuration |
//! | --- | --- | --- |
//! | `consumed` | the oldest segments, if all consumers have settled their records and all child topics have copied them | `keep`: how long to keep such a segment after its last write, such as `"1h"`. `"0s"` by default |
//!
//! ```
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//! use serde_json::json;
//!
//! let mut registry = Registry::new();
//! narad_retention_consumed::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("orders"));
//! registry.build_retention(&json!("consumed"), &context)?;
//! let policy = registry.build_retention(&json!({ "name": "consumed", "keep": "1h" }), &context)?;
//! assert_eq!(policy.name(), "consumed");
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! [`Consumed`] says exactly what is kept.

mod config;
mod policy;

pub use config::{ConsumedConfig, register};
pub use policy::Consumed;
