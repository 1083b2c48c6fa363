//! The codec that stores the records of a frame as one zstd frame.

use narad_core::{
    format::CodecNumber,
    plugin::{Codec, FrameContext, PluginError},
};

use crate::frame::{With, check, compress, decompress};

/// Stores the records of a frame as exactly one zstd frame, without dictionary.
#[derive(Debug, Clone, Copy)]
pub struct Zstd {
    level: i32,
}

/// The level is not between 1 and 22.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("zstd level {0} is not between 1 and 22")]
pub struct InvalidLevel(pub i32);

impl Zstd {
    /// The codec's number on disk.
    pub const NUMBER: CodecNumber = CodecNumber::new(1).unwrap();
    /// The default level, which is the fastest.
    pub const DEFAULT_LEVEL: i32 = 1;

    /// Creates a codec that compresses at `level`, from 1 (fastest) to 22 (smallest). It decodes frames of any level.
    ///
    /// # Errors
    /// If `level` is not between 1 and 22.
    pub fn new(level: i32) -> Result<Self, InvalidLevel> {
        if (1..=22).contains(&level) { Ok(Self { level }) } else { Err(InvalidLevel(level)) }
    }
}

impl Default for Zstd {
    fn default() -> Self {
        Self { level: Self::DEFAULT_LEVEL }
    }
}

impl Codec for Zstd {
    fn number(&self) -> CodecNumber {
        Self::NUMBER
    }

    fn name(&self) -> &str {
        "zstd"
    }

    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        Ok(compress(With::Level(self.level), raw, out)?)
    }

    fn decode(&self, frame: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        check(stored, frame.uncompressed_len)?;
        Ok(decompress(None, stored, frame.uncompressed_len, out)?)
    }
}
