//! An example of a codec: run-length encoding, for records with long runs of the same byte. Replace it with
//! your own.

use std::sync::Arc;

use narad_core::{
    format::CodecNumber,
    plugin::{Codec, FrameContext, PluginError, Registry, RegistryError},
};

/// The codec's number on disk. It can never change. Numbers from 1024 are free: see docs/reference/format.md.
pub const NUMBER: CodecNumber = const { CodecNumber::new(5001).expect("a codec number") };

/// Stores each run of equal bytes as its length and the byte.
#[derive(Debug)]
pub struct RunLength;

impl Codec for RunLength {
    fn number(&self) -> CodecNumber {
        NUMBER
    }
    fn name(&self) -> &str {
        "run-length"
    }
    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        for run in raw.chunk_by(|one, next| one == next).flat_map(|run| run.chunks(255)) {
            out.extend(u8::try_from(run.len()).into_iter().chain(run.first().copied()));
        }
        Ok(())
    }
    fn decode(&self, frame: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let mut left = frame.uncompressed_len as usize;
        for pair in stored.chunks(2) {
            let &[length, byte] = pair else { return Err("a run without its byte".into()) };
            // Check before allocating. The bytes in `stored` may claim any length, but the frame states the real one.
            left = left.checked_sub(length.into()).ok_or("more bytes than the frame states")?;
            out.resize(out.len() + usize::from(length), byte);
        }
        if left == 0 { Ok(()) } else { Err("fewer bytes than the frame states".into()) }
    }
}

/// The configuration of the codec, which has no settings. Add yours as fields.
#[derive(Debug, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RunLengthConfig {}

/// Registers `run-length`.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry
        .codec(narad_core::origin!(), "run-length", NUMBER, |RunLengthConfig {}, _| Ok(Arc::new(RunLength)))
}

#[cfg(test)]
mod tests {
    /// Stored frames name the codec by its number, so a change would make them unreadable.
    #[test]
    fn the_number_never_changes() {
        assert_eq!(super::NUMBER.get(), 5001);
    }
}
