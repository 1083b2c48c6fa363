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
mod config;

pub use self::{
    codec::{Lz4, Lz4Error},
    config::register,
};
