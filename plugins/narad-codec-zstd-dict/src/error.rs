//! The errors of the codec.

/// Why the codec cannot be built, or lacks the dictionary of a frame. A bad frame fails with
/// [`ZstdError`](narad_codecs::ZstdError).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ZstdDictError {
    /// A setting is out of bounds.
    #[error("{name} is {value}, which is not between {min} and {max}")]
    Setting {
        /// The name of the setting.
        name: &'static str,
        /// Its value.
        value: i64,
        /// The smallest valid value.
        min: i64,
        /// The largest valid value.
        max: i64,
    },
    /// The dictionary of the frame is missing or damaged. Put its file back, and restart the broker or wait for the
    /// next `maintain`. The error comes wrapped in [`MissingResource`](narad_core::plugin::MissingResource).
    #[error("the frame needs dictionary {id:08x}, which is {}", if *damaged { "damaged" } else { "not there" })]
    NoDictionary {
        /// The dictionary's number. In hexadecimal, it is the name of the file.
        id: u32,
        /// True if the file exists but is damaged.
        damaged: bool,
    },
}
