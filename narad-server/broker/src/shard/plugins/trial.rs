//! Keeps plugins that are built only for a check from leaving files. A refused key would otherwise take its number.

use std::sync::Arc;

use narad_core::{
    Result,
    plugin::{PluginPlace, Visit},
};

/// Shows a topic's plugin files, and ignores each change.
#[derive(Debug)]
pub(super) struct Trial(pub(super) Arc<dyn PluginPlace>);

impl PluginPlace for Trial {
    fn look(&self, visit: Visit<'_>) -> Result<()> {
        self.0.look(visit)
    }

    fn change(&self, _: Visit<'_>) -> Result<()> {
        Ok(())
    }
}
