//! Posts to a URL when topics of a narad broker have records. A worker can sleep until then and need not poll.
//!
//! | name | what it does | configuration |
//! | --- | --- | --- |
//! | `http` | posts the partitions that may have records to deliver | `url`; `topics`, `linger`, `timeout`, `max_backoff`, `max_pending`, `bearer_token_env` |
//!
//! ```
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//! use serde_json::json;
//!
//! let mut registry = Registry::new();
//! narad_wake_http::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("broker-1"));
//! let spec = json!({ "name": "http", "url": "http://127.0.0.1:8080/wake", "topics": ["orders"] });
//! assert_eq!(registry.build_wake(&spec, &context)?.name(), "http");
//! let refused = registry.build_wake(&json!({ "name": "http", "url": "ftp://there" }), &context);
//! assert!(refused.is_err());
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! # What is posted
//!
//! One JSON body (`Content-Type: application/json`) for everything since the last post:
//!
//! ```json
//! {
//!   "from": "broker-1",
//!   "topics": [{ "name": "orders", "id": "00000000deadbeef", "partitions": [0, 2] }],
//!   "more": false
//! }
//! ```
//!
//! `id` is the topic's incarnation. A log without a topic has none. If `more` is true, there were more partitions than
//! the notifier can remember: look at all of them.
//!
//! An answer of 200 to 299 accepts the notification. After 408, 429, 500 to 599 or no answer, the notifier posts it
//! again, together with newer ones. Any other answer refuses it for good.
//!
//! A notification is only a hint. It can come twice, late, or after another consumer took the records. The last ones
//! are lost when the process ends. So a receiver should also look at the topic when it starts, and now and then.
//!
//! # What it costs
//!
//! A commit only takes a short lock and never waits for the network. One thread posts, one request at a time. It
//! starts with the first notification. The notifier remembers at most `max_pending` partitions. A dead or slow
//! receiver changes none of this.
//!
//! A dropped notifier posts nothing more. It does not wait for a running request, which ends by its timeouts.

mod body;
mod config;
mod notifier;
mod pending;
mod post;
mod sender;

pub use config::{HttpWakeConfig, register};
pub use notifier::{HttpWake, HttpWakeCounts};
