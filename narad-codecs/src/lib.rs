//! The default codecs of narad: `none` and `zstd`.
//!
//! | name | number on disk | configuration |
//! | --- | --- | --- |
//! | `none` | 0 | |
//! | `zstd` | 1 | `level`: 1 (fastest, the default) to 22 (smallest) |
//!
//! A log can hold frames of both: the header of a frame names its codec. [`register`] adds them to a
//! [`Registry`](narad_core::plugin::Registry):
//!
//! ```
//! use narad_core::{identity::LogIdentity, plugin::{PluginContext, Registry}};
//! use serde_json::json;
//!
//! let mut registry = Registry::new();
//! narad_codecs::register(&mut registry)?;
//! let context = PluginContext::new(LogIdentity::named("orders"));
//! let codec = registry.build_codec(&json!({ "name": "zstd", "level": 3 }), &context)?;
//! assert_eq!(codec.number().get(), 1);
//! assert!(registry.build_codec(&json!({ "name": "zstd", "level": 23 }), &context).is_err());
//! # Ok::<(), narad_core::plugin::RegistryError>(())
//! ```
//!
//! Without a registry, use `Arc::new(Zstd::default())` or `Arc::new(None)`.
//!
//! # Choosing a codec
//!
//! Use `zstd` unless the payloads are already compressed or encrypted. At level 1 it compresses faster than most
//! disks write. It compresses the records of a frame together, so small messages of one kind compress well. From
//! about level 10 it needs many times the processor time, and tens of megabytes of memory for large frames. A change
//! of the codec or its level applies to new frames.
//!
//! # Protection against bad frames
//!
//! The checksum of a frame shows that its bytes did not change, but not who wrote them. So `zstd` checks everything
//! while it decodes. It never allocates more than the frame header states. It refuses any other length, a second zstd
//! frame, skippable frames, trailing bytes, and a window above 256 MiB.
//!
//! A small pool, which all logs of the process share, keeps compression contexts between frames.

mod config;
pub mod frame;
mod none;
mod zstd;

pub use self::{
    config::{ZstdConfig, register},
    frame::ZstdError,
    none::None,
    zstd::{InvalidLevel, Zstd},
};
