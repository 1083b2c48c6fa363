//! The default retention policies of narad: `age` and `forever`, and `any` and `all`, which combine policies.
//!
//! | name | deletes | configuration |
//! | --- | --- | --- |
//! | `age` | segments whose last write is older than `retention_ms` | `retention_ms`: milliseconds; 0 keeps everything |
//! | `forever` | nothing | |
//! | `any` | everything that at least one of its policies deletes | `of`: the policies, each a name or an object with a `name` |
//! | `all` | only what all of its policies delete | `of`, as for `any` |
//!
//! [`register`] adds them to a [`Registry`](narad_core::plugin::Registry):
//!
//! ```
//! use std::time::Duration;
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//! use serde_json::json;
//!
//! let mut registry = Registry::new();
//! narad_retention::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("orders"));
//! let policy = registry.build_retention(&json!({ "name": "age", "retention_ms": 86_400_000 }), &context)?;
//! assert_eq!(policy.roll_age(), Some(Duration::from_secs(86_400)));
//!
//! // `any` and `all` combine all policies of the same registry, including each other.
//! let spec = json!({ "name": "all", "of": [{ "name": "age", "retention_ms": 86_400_000 }, "forever"] });
//! assert_eq!(registry.build_retention(&spec, &context)?.name(), "all");
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! A policy only decides. The engine deletes the segments, always the oldest ones.

mod age;
mod combined;
mod config;
mod forever;

pub use age::Age;
pub use combined::{All, Any, NoPolicies};
pub use config::{AgeConfig, CombinedConfig, from_retention_ms, register};
pub use forever::Forever;
