//! The error of a codec that cannot decode a frame yet, because something outside of the frame is missing.

use std::error::Error;

use super::PluginError;

/// The error that `decode` returns if the frame may be intact, but the codec lacks something that it needs, such as a
/// key or a dictionary.
///
/// The engine does not treat the frame as damaged. The read fails with [`Error::Lacking`](crate::Error::Lacking),
/// which names the record and the codec, and has this error as its source. Consumers do not skip the record. They get
/// it once the codec has what it needs.
///
/// Never return `MissingResource` for bytes that the codec did not write: consumers would wait for them forever.
///
/// ```
/// use narad_core::plugin::{MissingResource, PluginError};
///
/// fn key_of(number: u32) -> Result<&'static [u8], PluginError> {
///     match number {
///         1 => Ok(b"sixteen bytes..."),
///         other => Err(MissingResource::new(format!("the frame needs key {other}")).into()),
///     }
/// }
///
/// let error = key_of(2).unwrap_err();
/// assert!(error.is::<MissingResource>());
/// assert_eq!(error.to_string(), "the frame needs key 2");
/// ```
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct MissingResource(PluginError);

impl MissingResource {
    /// Creates the error. `what` says what is missing, by name or number, and what to do about it.
    pub fn new(what: impl Into<PluginError>) -> Self {
        Self(what.into())
    }

    /// Returns what is missing, as the codec's own error.
    pub fn what(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.0
    }
}
