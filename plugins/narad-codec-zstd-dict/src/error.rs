//! The errors of the codec.

use std::io;

/// Why a frame cannot be decoded or encoded, or the codec cannot be built.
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
    /// The bytes do not start with a zstd frame.
    #[error("not a zstd frame")]
    NotAFrame,
    /// Other bytes follow the zstd frame.
    #[error("the zstd frame takes {frame} of {stored} stored bytes")]
    Trailing {
        /// The length of the zstd frame.
        frame: usize,
        /// The number of stored bytes.
        stored: usize,
    },
    /// The zstd frame needs a window above 256 MiB.
    #[error("the zstd frame wants a window of {bytes} bytes")]
    Window {
        /// The size of the window.
        bytes: u64,
    },
    /// The content does not have the length that the frame header states.
    #[error("{actual} bytes of content where the frame states {stated}")]
    Length {
        /// The length of the content.
        actual: u64,
        /// The length the frame header states.
        stated: u32,
    },
    /// There is not enough memory for the length that the frame header states.
    #[error("no memory for {bytes} bytes")]
    Memory {
        /// The number of bytes that were needed.
        bytes: usize,
    },
    /// The zstd library returned an error.
    #[error("zstd: {0}")]
    Library(#[from] io::Error),
}

impl ZstdDictError {
    /// Converts an error code of the library.
    pub(crate) fn library(code: zstd::zstd_safe::ErrorCode) -> Self {
        Self::Library(io::Error::other(zstd::zstd_safe::get_error_name(code)))
    }
}
