//! The codec `zstd-dict`, number 8: zstd with dictionaries that it trains from a topic's own records.
//!
//! The records of a topic resemble each other. Plain zstd can use that only within a frame, so a frame with one small
//! record hardly becomes smaller. A dictionary holds what the records have in common.
//!
//! ```
//! use std::sync::Arc;
//! use narad_core::{
//!     disk::OsDisk,
//!     identity::LogIdentity,
//!     plugin::{PluginContext, Registry},
//! };
//!
//! let mut registry = Registry::new();
//! narad_codec_zstd_dict::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("orders")).in_dir(Arc::new(OsDisk), "orders-plugins");
//! let codec = registry.build_codec(&serde_json::json!({ "name": "zstd-dict", "level": 3 }), &context)?;
//! assert_eq!((codec.number().get(), codec.wants_sample()), (8, false));
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! # How it works
//!
//! - Until there is a dictionary, frames are plain zstd.
//! - After 16 KiB of records, the codec asks the engine for a sample of recent ones. It trains a dictionary on one
//!   half and measures it on the other. It keeps the dictionary if it saves at least a tenth. The file is durable in
//!   the topic's plugin directory before the first frame uses it.
//! - After twice as many bytes, and later every 64 MiB, the codec trains again. A new dictionary takes over if it saves
//!   another tenth.
//! - Every frame names its dictionary. So a dictionary never changes, and stays until the topic is deleted. A topic
//!   has at most `max_dictionaries` of at most `dictionary_bytes` each. Then the last one stays in use.
//!
//! # What is stored
//!
//! Each frame is one standard zstd frame. Its header has the number of the dictionary, if it needs one. A dictionary
//! is a file `<number>.dict` that `zstd -D` also takes, with the number in hexadecimal. The file `current` names the
//! one in use. The number is a checksum of the content. So the codec never uses a wrong dictionary, even if
//! directories were copied or restored in part.
//!
//! If the dictionary of a frame is missing or damaged, the frame does not count as corrupt. The error is a
//! [`MissingResource`](narad_core::plugin::MissingResource) that names the dictionary, and consumers do not skip the
//! record. Include the `plugins` directory of the topic in backups.
//!
//! # Protection against bad frames
//!
//! Decoding never allocates more than the frame header states. It refuses any other length, a second zstd frame,
//! skippable frames, trailing bytes, and a window above 256 MiB.

mod codec;
mod dictionary;
mod error;
mod frame;
mod shelf;
mod train;

use std::sync::Arc;

use narad_core::{
    origin,
    plugin::{Registry, RegistryError},
    units::size::WithUnits,
};
use schemars::JsonSchema;
use serde::Deserialize;

pub use self::{codec::ZstdDict, error::ZstdDictError};

/// The configuration of the codec `zstd-dict`. A change applies to new frames and new dictionaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ZstdDictConfig {
    /// The compression level, from 1 (fastest) to 22 (smallest).
    #[schemars(range(min = 1, max = 22))]
    pub level: i32,
    /// The size of the largest dictionary, 1KiB to 1MiB.
    pub dictionary_bytes: WithUnits,
    /// How many dictionaries a topic can have, 1 to 128.
    #[schemars(range(min = 1, max = 128))]
    pub max_dictionaries: u32,
}

impl Default for ZstdDictConfig {
    fn default() -> Self {
        Self { level: 3, dictionary_bytes: WithUnits(32 << 10), max_dictionaries: 16 }
    }
}

/// Registers `zstd-dict`.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "zstd-dict", ZstdDict::NUMBER, |config: ZstdDictConfig, context| {
        Ok(Arc::new(ZstdDict::new(config, context.dir().cloned())?))
    })
}
