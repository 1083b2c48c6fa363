//! Stands in for `to_bucket.rs` in a build without the feature `bucket`.

use std::path::Path;

use narad_broker::internal::backup::{Manifest, Restored};
use narad_cli::CliError;

/// Refuses every URL.
pub(super) fn restore_all(
    _: &str,
    _: &str,
    _: Option<&Path>,
) -> Result<(Manifest, Restored, Vec<String>), CliError> {
    Err(CliError::Usage("this program was built without the feature `bucket`".to_owned()))
}
