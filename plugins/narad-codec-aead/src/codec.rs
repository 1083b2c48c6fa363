//! Encodes records with the nested codec and encrypts the result, and the reverse. The nested codec gets decrypted
//! bytes only if the tag is valid.

use std::sync::Arc;

use narad_core::{
    format::CodecNumber,
    identity::LogIdentity,
    internal::{EXTENDED_CODEC, read_extended_codec, write_extended_codec},
    plugin::{Codec, CodecSet, FrameContext, PluginError, Sample, StoredFrames},
};
use zeroize::Zeroize;

use crate::{
    cipher::Cipher,
    error::AeadError,
    files::SealedFiles,
    fingerprints,
    key::KeyRing,
    layout::{bound_to, file_bound_to},
    safe::Safe,
};

/// The codec that stores records unchanged.
const NONE: CodecNumber = CodecNumber::new(0).unwrap();
/// Up to so many bytes, compressing a message for its short stay in the journal costs more than it saves.
const SMALL: usize = 2 << 10;

/// Encrypts the output of another codec, and binds each frame to its place in its log.
#[derive(Debug, Clone)]
pub struct Aead {
    safe: Arc<Safe>,
    nested: Arc<dyn Codec>,
    readable: CodecSet,
    /// The files of the nested codecs.
    files: Option<Arc<SealedFiles>>,
}

impl Aead {
    /// The codec's number on disk.
    pub const NUMBER: CodecNumber = CodecNumber::new(9).unwrap();
    /// The bytes that encryption adds to a frame, if the nested codec's number is below 7.
    pub const OVERHEAD: usize = 50;

    /// Creates a codec that encrypts the output of `nested` with the active key. It reads frames of all `keys` and of
    /// both ciphers.
    ///
    /// It does not encrypt the files that `nested` keeps in its [`PluginDir`](narad_core::plugin::PluginDir). To have
    /// them encrypted, build `aead` from a configuration.
    ///
    /// # Errors
    /// `OverItself` if `nested` is also `aead`.
    pub fn new(keys: KeyRing, cipher: Cipher, nested: Arc<dyn Codec>) -> Result<Self, AeadError> {
        Self::over(Arc::new(Safe::new(keys, cipher)), nested, None)
    }

    /// Like `new`, for a codec that keeps its files in `files`.
    pub(crate) fn over(
        safe: Arc<Safe>,
        nested: Arc<dyn Codec>,
        files: Option<Arc<SealedFiles>>,
    ) -> Result<Self, AeadError> {
        if nested.number() == Self::NUMBER {
            return Err(AeadError::OverItself);
        }
        Ok(Self { safe, nested, readable: CodecSet::new(), files })
    }

    /// Adds codecs for reading old frames, which may have had another nested codec.
    #[must_use]
    pub fn reading(self, readable: CodecSet) -> Self {
        Self { readable, ..self }
    }

    fn nested(&self, number: CodecNumber) -> Option<&dyn Codec> {
        if number == self.nested.number() {
            return Some(&*self.nested);
        }
        self.readable.get(number).filter(|codec| codec.number() != Self::NUMBER).map(|codec| &**codec)
    }

    fn files_to_renew(&self) -> Option<&SealedFiles> {
        self.files.as_deref().filter(|files| files.wants_renewal())
    }
}

impl Codec for Aead {
    fn number(&self) -> CodecNumber {
        Self::NUMBER
    }

    fn name(&self) -> &str {
        "aead"
    }

    fn encode(&self, frame: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let unchanged = self
            .nested(NONE)
            .filter(|_| frame.is_detached() && raw.len() <= SMALL && !self.nested.encrypts());
        let (nested, start) = (unchanged.unwrap_or(&*self.nested), out.len());
        let sealed = self.safe.seal(
            out,
            |prefix| bound_to(prefix, frame),
            |out| {
                write_number(nested.number(), out);
                nested.encode(frame, raw, out)
            },
        );
        if sealed.is_err() {
            // The buffer may contain plaintext records.
            if let Some(bytes) = out.get_mut(start..) {
                bytes.zeroize();
            }
            out.truncate(start);
        }
        sealed
    }

    fn decode(&self, frame: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let clear =
            self.safe.open(stored, |prefix| bound_to(prefix, frame)).map_err(AeadError::into_plugin_error)?;
        let (number, inner) = read_number(&clear).ok_or(AeadError::NoNested)?;
        let nested =
            self.nested(number).ok_or_else(|| AeadError::UnknownNested { number }.into_plugin_error())?;
        nested.decode(frame, inner, out)
    }

    fn encrypts(&self) -> bool {
        true
    }

    fn check_keys(&self, frames: &dyn StoredFrames) -> Result<(), PluginError> {
        fingerprints::check(self.safe.keys(), self.files.as_deref().map(SealedFiles::dir), frames)?;
        self.nested.check_keys(&NestedFrames { aead: self, frames })
    }

    fn decrypt_file(&self, log: &LogIdentity, name: &str, stored: &[u8]) -> Option<Vec<u8>> {
        self.safe.open(stored, |prefix| file_bound_to(prefix, log, name)).ok()
    }

    fn renew_files(&self) -> Result<(), PluginError> {
        Ok(self.files_to_renew().map_or(Ok(()), SealedFiles::renew)?)
    }

    fn wants_sample(&self) -> bool {
        self.files_to_renew().is_some() || self.nested.wants_sample()
    }

    fn maintain(&self, sample: &Sample<'_>) -> Result<(), PluginError> {
        if let Some(files) = self.files_to_renew() {
            files.renew()?;
            if !self.nested.wants_sample() {
                return Ok(());
            }
        }
        self.nested.maintain(sample)
    }
}

/// The frames of the nested codec, as far as the keys can decrypt them.
struct NestedFrames<'a> {
    aead: &'a Aead,
    frames: &'a dyn StoredFrames,
}

impl StoredFrames for NestedFrames<'_> {
    fn visit(&self, each: &mut dyn FnMut(&FrameContext<'_>, &[u8])) -> narad_core::Result<()> {
        self.frames.visit(&mut |frame, stored| {
            if let Ok(clear) = self.aead.safe.open(stored, |prefix| bound_to(prefix, frame))
                && let Some((number, inner)) = read_number(&clear)
                && number == self.aead.nested.number()
            {
                each(frame, inner);
            }
        })
    }
}

/// Returns a codec's number in the form that frames have: the id of the frame header, followed by the number of an
/// extended codec.
fn write_number(number: CodecNumber, out: &mut Vec<u8>) {
    out.push(number.header_id());
    write_extended_codec(number, out);
}

fn read_number(bytes: &[u8]) -> Option<(CodecNumber, &[u8])> {
    match bytes.split_first()? {
        (&EXTENDED_CODEC, rest) => read_extended_codec(rest),
        (&id, rest) => {
            CodecNumber::new(id.into()).filter(|number| !number.is_extended()).map(|number| (number, rest))
        }
    }
}
