//! Builds and checks the plugins of a shard's logs.

mod configured;
pub(super) mod former_codecs;
mod keys;
mod new_keys;
mod of_topic;
mod probe;
mod stored_units;
mod wake;

pub use self::configured::check_plugins;
pub(super) use self::{of_topic::Plugins, wake::WakeRelay};
