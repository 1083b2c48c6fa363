//! Knows which kind of group has members under a name. One name has one kind at a time (KA-60, KA-93).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;

/// The kinds of groups that exclude each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It reads by offset, with the classic protocol or that of KIP-848.
    Consumer,
    /// It takes leases.
    Share,
}

/// The names that have members at this node. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registry(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    names: BTreeMap<String, Name>,
    claims_made: u64,
}

#[derive(Debug)]
struct Name {
    kind: Kind,
    /// The topics of each claim, by its number.
    claims: BTreeMap<u64, BTreeSet<String>>,
}

/// Keeps a name for one kind of group, until it is dropped. Hold one for each member, or one for the whole group.
#[derive(Debug)]
pub(crate) struct Claim {
    registry: Registry,
    name: String,
    number: u64,
}

impl Registry {
    /// Claims `name` for `kind`.
    ///
    /// # Errors
    /// The other kind, which has the name.
    pub(crate) fn claim(&self, name: &str, kind: Kind) -> Result<Claim, Kind> {
        let mut state = self.0.lock();
        state.claims_made = state.claims_made.wrapping_add(1);
        let number = state.claims_made;
        let entry = state.names.entry(name.to_owned()).or_insert(Name { kind, claims: BTreeMap::new() });
        if entry.kind != kind {
            return Err(entry.kind);
        }
        entry.claims.insert(number, BTreeSet::new());
        Ok(Claim { registry: self.clone(), name: name.to_owned(), number })
    }

    /// Returns the kind of group that has `name`.
    pub(crate) fn kind_of(&self, name: &str) -> Option<Kind> {
        self.0.lock().names.get(name).map(|entry| entry.kind)
    }

    /// Returns the names that have members.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.lock().names.keys().cloned().collect()
    }

    /// Returns the topics of all claims, if a share group has `name`.
    pub(crate) fn share_topics(&self, name: &str) -> Option<BTreeSet<String>> {
        let state = self.0.lock();
        let entry = state.names.get(name).filter(|entry| entry.kind == Kind::Share)?;
        Some(entry.claims.values().flatten().cloned().collect())
    }
}

impl Claim {
    /// Sets the topics that a caller must be allowed to consume to find a share group in ListGroups.
    pub(crate) fn set_topics(&self, topics: impl IntoIterator<Item = String>) {
        let topics = topics.into_iter().collect();
        if let Some(entry) = self.registry.0.lock().names.get_mut(&self.name) {
            entry.claims.insert(self.number, topics);
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.registry.0.lock();
        let Some(entry) = state.names.get_mut(&self.name) else { return };
        entry.claims.remove(&self.number);
        if entry.claims.is_empty() {
            state.names.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ka_60_a_name_has_one_kind_until_its_last_claim_ends() {
        let registry = Registry::default();
        let first = registry.claim("g", Kind::Share).unwrap();
        let second = registry.claim("g", Kind::Share).unwrap();
        first.set_topics(["a".to_owned()]);
        second.set_topics(["b".to_owned()]);

        drop(first);

        assert_eq!(registry.claim("g", Kind::Consumer).unwrap_err(), Kind::Share);
        assert_eq!(registry.share_topics("g"), Some(["b".to_owned()].into()));
        drop(second);
        assert!(registry.names().is_empty());
        assert!(registry.claim("g", Kind::Consumer).is_ok());
    }
}
