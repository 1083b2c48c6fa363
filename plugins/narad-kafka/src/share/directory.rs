//! Finds a share session from another connection than its own. franz-go fetches on one, and acknowledges on another.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use super::{name::Name, sessions::Handle};

/// What names a session. No user finds the sessions of another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// `None` without security.
    pub(super) user: Option<Arc<str>>,
    pub(super) group: Name,
    pub(super) member: String,
}

/// The newest session of each member at this node.
#[derive(Default)]
pub(crate) struct Directory(Mutex<BTreeMap<Key, Handle>>);

impl Directory {
    pub(super) fn find(&self, key: &Key) -> Option<Handle> {
        self.0.lock().get(key).cloned()
    }

    pub(super) fn insert(&self, key: Key, handle: &Handle) {
        self.0.lock().insert(key, Arc::clone(handle));
    }

    /// Keeps a newer session of the same member.
    pub(super) fn remove(&self, key: &Key, handle: &Handle) {
        let mut all = self.0.lock();
        if all.get(key).is_some_and(|newest| Arc::ptr_eq(newest, handle)) {
            all.remove(key);
        }
    }
}
