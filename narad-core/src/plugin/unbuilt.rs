//! A placeholder, in a set of readable codecs, for a registered codec that could not be built.
//!
//! Without it, the frames of that codec would count as unreadable. Consumers would skip them, only because a setting
//! or a file descriptor was missing.

use std::sync::Arc;

use super::{Codec, FrameContext, MissingResource, PluginError, RegistryError};
use crate::format::CodecNumber;

#[derive(Debug)]
pub(super) struct Unbuilt {
    number: CodecNumber,
    name: String,
    reason: Arc<RegistryError>,
}

impl Unbuilt {
    pub(super) fn new(number: CodecNumber, name: &str, reason: RegistryError) -> Self {
        Self { number, name: name.to_owned(), reason: Arc::new(reason) }
    }
}

impl Codec for Unbuilt {
    fn number(&self) -> CodecNumber {
        self.number
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn encode(&self, _: &FrameContext<'_>, _: &[u8], _: &mut Vec<u8>) -> Result<(), PluginError> {
        Err(Arc::clone(&self.reason).into())
    }

    fn decode(&self, _: &FrameContext<'_>, _: &[u8], _: &mut Vec<u8>) -> Result<(), PluginError> {
        Err(MissingResource::new(Arc::clone(&self.reason)).into())
    }

    /// The codec may lack its keys, so callers must assume that it encrypts.
    fn encrypts(&self) -> bool {
        true
    }
}
