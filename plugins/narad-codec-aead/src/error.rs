//! The errors of the codec, and which of them mean damage.

use narad_core::{
    format::CodecNumber,
    plugin::{MissingResource, PluginError},
};

/// Why a frame cannot be encrypted or decrypted.
///
/// If a missing key or codec is the reason, the error comes wrapped in [`MissingResource`]. The engine then does not
/// treat the frame as damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AeadError {
    /// The key of the frame is missing. Wrapped in `MissingResource`.
    #[error("the frame is encrypted with key {id}, which is not there; there are {known:?}")]
    UnknownKey {
        /// The number of the missing key.
        id: u32,
        /// The numbers of the existing keys.
        known: Vec<u32>,
    },
    /// The frame was encrypted with another key of the same number. Wrapped in `MissingResource`.
    #[error("the frame is encrypted with another key {id} than the one that is there")]
    OtherKey {
        /// The number that both keys have.
        id: u32,
    },
    /// A later version of this codec wrote the frame. Wrapped in `MissingResource`.
    #[error("the frame is encrypted with cipher {number}, which this version does not know")]
    UnknownCipher {
        /// The cipher's number.
        number: u8,
    },
    /// The nested codec of the frame is missing. Wrapped in `MissingResource`.
    #[error("under its encryption the frame needs codec {number}, which is not there")]
    UnknownNested {
        /// The number of the nested codec.
        number: CodecNumber,
    },
    /// There are too few bytes for a frame of this codec.
    #[error("too short for an encrypted frame")]
    TooShort,
    /// The tag is invalid: the frame was changed, or moved to another place or log.
    #[error("the frame was changed, or is not of this place in this log (key {key_id})")]
    Forged {
        /// The number of the key that the frame names.
        key_id: u32,
    },
    /// The content is authentic but has no valid number of a nested codec. That is a defect of the program that wrote
    /// it.
    #[error("the encrypted content does not begin with the number of a codec")]
    NoNested,
    /// The nested codec is also `aead`.
    #[error("aead cannot stand under aead")]
    OverItself,
    /// The nested codec removed bytes that were in the buffer before.
    #[error("the codec under the encryption took away what was not its own")]
    NestedBroke,
    /// The system returned no random numbers.
    #[error("no random numbers: {0}")]
    Random(String),
    /// The frame is too long for the cipher.
    #[error("the cipher refused")]
    Refused,
    /// The topic has used another key of the same number, so this one must not encrypt or decrypt for it.
    #[error(
        "key {id} is not the key {id} that the topic has used: put that one back, or give this one a new number"
    )]
    NumberTaken {
        /// The number that both keys have.
        id: u32,
    },
}

impl AeadError {
    /// Wraps the error in `MissingResource` if supplying a key or a codec would fix it.
    pub(crate) fn into_plugin_error(self) -> PluginError {
        match self {
            Self::UnknownKey { .. }
            | Self::OtherKey { .. }
            | Self::UnknownCipher { .. }
            | Self::UnknownNested { .. } => MissingResource::new(self).into(),
            _ => self.into(),
        }
    }
}
