//! The codec `lz4`, number 2. It stores the records of a frame as one LZ4 block.
//!
//! ```
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//!
//! let mut registry = Registry::new();
//! narad_codec_lz4::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("orders"));
//! let codec = registry.build_codec(&"lz4".into(), &context)?;
//! assert_eq!(codec.number().get(), 2);
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! Without a registry, use `Arc::new(Lz4)`.
//!
//! # What is stored
//!
//! One block of the [LZ4 block format](https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md), with nothing
//! around it. The frame's header already has the length of the records and a checksum.
//!
//! # Protection against bad frames
//!
//! Decoding never returns more than the frame header states, and refuses any other length. It refuses a length that
//! no block of that size can have before it allocates memory.

mod codec;

use std::sync::Arc;

use narad_core::{
    origin,
    plugin::{Registry, RegistryError},
};
use schemars::JsonSchema;
use serde::Deserialize;

pub use self::codec::{Lz4, Lz4Error};

/// The configuration of the codec `lz4`, which has no settings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Lz4Config {}

/// Registers `lz4`.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "lz4", Lz4::NUMBER, |Lz4Config {}, _| Ok(Arc::new(Lz4)))
}
