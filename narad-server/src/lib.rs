//! A message broker assembled from `narad-core`: HTTP produce, lease-based consume, replay.
//!
//! This crate combines the parts into a server and provides the command `narad`. Start with [`serve`], which runs a
//! server; its `Builder` makes a custom broker, with more plugins, routes or protocols. Each part is a crate of its own
//! and is re-exported here as a module:
//!
//! | module | crate | purpose |
//! | --- | --- | --- |
//! | [`config`] | this one | reads all settings and validates them before anything opens |
//! | [`telemetry`] | narad-telemetry | the log output, and the export to a collector |
//! | [`meta`] | narad-meta | topics and users, behind the trait `MetaStore`; a store on redb |
//! | [`produce_log`] | narad-produce-log | takes messages from producers |
//! | [`queue`], [`fanout`] | narad-queue | leases, and copies to child topics |
//! | [`broker`] | narad-broker | the use cases and JSON Schemas |
//! | [`security`] | narad-security | passwords, API tokens, grants and quotas |
//! | [`http`] | narad-http | the routes of `/v1` and their listener |
//! | [`serve`] | this one | a running server: open, listen, shut down |
//! | [`cli`] | this one, narad-cli | the command `narad` |

pub mod broker;
pub mod command;
mod compat;
pub mod config;
pub mod serve;
mod stock_plugins;
pub mod telemetry;

pub use command as cli;
#[doc(hidden)]
#[expect(deprecated, reason = "their paths in an earlier release")]
pub use compat::{ingress, schema};
pub use narad_broker::security;
pub use narad_core::units::{duration, secret, size};
pub use narad_http as http;
pub use narad_meta as meta;
pub use narad_produce_log as produce_log;
pub use narad_queue::{fanout, leases as queue};

#[cfg(doctest)]
#[doc = include_str!("../../docs/embed/plugins.md")]
struct PluginGuide;

#[cfg(doctest)]
#[doc = include_str!("../../docs/embed/front-ends.md")]
struct FrontEndGuide;

#[cfg(doctest)]
#[doc = include_str!("../../docs/embed/tutorial.md")]
struct Tutorial;

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
