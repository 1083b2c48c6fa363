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
mod config;
mod dictionary;
mod error;
mod shelf;
mod train;

pub use self::{
    codec::ZstdDict,
    config::{ZstdDictConfig, register},
    error::ZstdDictError,
};
