//! Stands in for `bucket.rs` in a build without the feature `bucket`.

use std::sync::Arc;

use narad_cli::CliError;
use narad_core::disk::Disk;

const NOT_BUILT: &str = "this program was built without the feature `bucket`";

/// Refuses every URL.
pub(super) fn check_url(_: &str) -> Result<(), String> {
    Err(NOT_BUILT.to_owned())
}

/// Refuses every URL.
pub(super) fn open(url: &str) -> Result<Arc<dyn Disk>, CliError> {
    Err(CliError::cannot_inspect(url, NOT_BUILT))
}
