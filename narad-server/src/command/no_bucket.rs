//! Stands in for `bucket.rs` in a build without the feature `bucket`.

use std::sync::Arc;

use narad_cli::CliError;
use narad_core::disk::Disk;

/// Refuses every URL.
pub(super) fn open(url: &str) -> Result<Arc<dyn Disk>, CliError> {
    let reason = "this program was built without the feature `bucket`".to_owned();
    Err(CliError::CannotInspect { dir: url.into(), reason })
}
