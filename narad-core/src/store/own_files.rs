//! Lets the owner of the metadata keep files in a topic's directory.

use super::Store;
use crate::{Result, identity::Incarnation, plugin::Visit};

impl Store {
    /// Calls `visit` with the directory of a topic, which is not moved meanwhile. Returns false without the call if
    /// there is no directory with the marker `id`. Creates nothing, and holds up no partition.
    ///
    /// # Errors
    /// `Closed`, `Io`, and those of `visit`.
    pub fn in_directory(&self, name: &str, id: Incarnation, visit: Visit<'_>) -> Result<bool> {
        let store = &*self.inner;
        store.topic(name)?.directory.visit_if_owned(store, id, visit)
    }
}
