//! The codec: compresses frames with the current dictionary, and decides when to train a new one.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use narad_codecs::frame::{With, check, compress, decompress};
use narad_core::{
    format::CodecNumber,
    plugin::{Codec, FrameContext, MissingResource, PluginDir, PluginError, Sample},
};

use crate::{ZstdDictConfig, dictionary::MAX_BYTES, error::ZstdDictError, shelf::Shelf, train::train};

/// After this many bytes of records, the codec trains for the first time. It trains again after twice as many, and so
/// on.
const FIRST_TRY: u64 = 16 << 10;
/// The codec trains again after at most this many bytes of records.
const LAST_TRY: u64 = 64 << 20;

/// Compresses with zstd and the dictionaries of a topic.
#[derive(Debug)]
pub struct ZstdDict {
    config: ZstdDictConfig,
    shelf: Shelf,
    /// Bytes of records that were encoded since the last training.
    encoded: AtomicU64,
    /// The next training is due at this value of `encoded`.
    due: AtomicU64,
    /// True if a frame needed an unknown dictionary.
    missed: AtomicBool,
}

impl ZstdDict {
    /// The codec's number on disk.
    pub const NUMBER: CodecNumber = CodecNumber::new(8).unwrap();

    /// Creates a codec with the dictionaries in `dir`. It writes new dictionaries there. Without a directory, it can
    /// write and read only plain zstd frames.
    ///
    /// # Errors
    /// `Setting` if a setting is out of bounds. An error of the engine if the directory cannot be read. A damaged
    /// dictionary is no error here: only the frames that need it cannot be read.
    pub fn new(config: ZstdDictConfig, dir: Option<PluginDir>) -> Result<Self, PluginError> {
        for (name, value, min, max) in [
            ("level", i64::from(config.level), 1, 22),
            (
                "dictionary_bytes",
                i64::try_from(config.dictionary_bytes.0).unwrap_or(i64::MAX),
                1024,
                MAX_BYTES as i64,
            ),
            ("max_dictionaries", i64::from(config.max_dictionaries), 1, 128),
        ] {
            if !(min..=max).contains(&value) {
                return Err(ZstdDictError::Setting { name, value, min, max }.into());
            }
        }
        let shelf = Shelf::load(dir, config.level)?;
        Ok(Self {
            config,
            shelf,
            encoded: AtomicU64::new(0),
            due: AtomicU64::new(FIRST_TRY),
            missed: AtomicBool::new(false),
        })
    }

    /// Returns the number of the dictionary for new frames.
    pub fn dictionary(&self) -> Option<u32> {
        self.shelf.in_use().map(|in_use| in_use.id)
    }

    /// Returns true if enough was written to train another dictionary.
    fn is_due(&self) -> bool {
        self.encoded.load(Ordering::Relaxed) >= self.due.load(Ordering::Relaxed) && self.has_room()
    }

    fn has_room(&self) -> bool {
        self.shelf.has_room(usize::try_from(self.config.max_dictionaries).unwrap_or(usize::MAX))
    }
}

impl Codec for ZstdDict {
    fn number(&self) -> CodecNumber {
        Self::NUMBER
    }

    fn name(&self) -> &str {
        "zstd-dict"
    }

    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let in_use = self.shelf.in_use();
        let with = in_use.as_ref().map_or(With::Level(self.config.level), |it| With::Dictionary(&it.encoder));
        self.encoded.fetch_add(raw.len() as u64, Ordering::Relaxed);
        Ok(compress(with, raw, out)?)
    }

    fn decode(&self, frame: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let stated = frame.uncompressed_len;
        let dictionary = match check(stored, stated)? {
            0 => None,
            id => Some(self.shelf.decoder(id).map_err(|damaged| {
                self.missed.store(true, Ordering::Relaxed);
                PluginError::from(MissingResource::new(ZstdDictError::NoDictionary { id, damaged }))
            })?),
        };
        Ok(decompress(dictionary.as_deref(), stored, stated, out)?)
    }

    fn wants_sample(&self) -> bool {
        self.missed.load(Ordering::Relaxed) || self.is_due()
    }

    fn maintain(&self, sample: &Sample<'_>) -> Result<(), PluginError> {
        if self.missed.swap(false, Ordering::Relaxed) {
            self.shelf
                .look_again(self.config.level)
                .inspect_err(|_| self.missed.store(true, Ordering::Relaxed))?;
            if !self.is_due() {
                return Ok(());
            }
        }
        if !self.has_room() {
            return Ok(());
        }
        let in_use = self.shelf.in_use();
        let level = self.config.level;
        let now = in_use.as_ref().map_or(With::Level(level), |it| With::Dictionary(&it.encoder));
        let max_bytes = usize::try_from(self.config.dictionary_bytes.0).unwrap_or(MAX_BYTES);
        if let Some((dictionary, encoder)) = train(sample, max_bytes, level, now)? {
            // After an error, the codec tries again with the next sample.
            self.shelf.add(&dictionary, encoder)?;
        }
        self.encoded.store(0, Ordering::Relaxed);
        let due = self.due.load(Ordering::Relaxed);
        self.due.store(due.saturating_mul(2).min(LAST_TRY), Ordering::Relaxed);
        Ok(())
    }
}
