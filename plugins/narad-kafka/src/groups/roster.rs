//! Knows what the broker's roster has of a group, and which changes bring it up to date. It does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use super::protocol::Group;

/// Above so many bytes in all rosters of a node, records say only who a member is. The offsets need the same tables.
const MAX_TOTAL_BYTES: usize = 16 << 20;

pub(super) struct Roster {
    /// The length of each entry. 0 while it is being removed.
    sizes: BTreeMap<String, usize>,
    /// True from the begin of a write until one has succeeded.
    is_in_doubt: bool,
    /// The sum of the sizes in all rosters.
    total: Arc<AtomicUsize>,
}

impl Roster {
    pub(super) fn new(stored: &BTreeMap<String, String>, total: &Arc<AtomicUsize>) -> Self {
        let mut roster = Self { sizes: BTreeMap::new(), is_in_doubt: false, total: Arc::clone(total) };
        stored.iter().for_each(|(key, text)| roster.resize(key, text.len()));
        roster
    }

    /// Returns true if `group` is durable as it is.
    pub(super) fn is_current(&self, group: &Group) -> bool {
        !self.is_in_doubt && group.unchanged_members() == Some(self.sizes.len())
    }

    /// Returns the changes to write. Unless [`written`](Self::written) follows, the next call returns all entries.
    pub(super) fn changes(&mut self, group: &mut Group) -> Vec<(String, Option<String>)> {
        let records = group.take_records(self.is_in_doubt);
        self.is_in_doubt = true;
        let kept: BTreeSet<_> = records.iter().map(|(key, _)| key).collect();
        let gone = self.sizes.keys().filter(|key| !kept.contains(key));
        let mut changes: Vec<_> = gone.map(|key| (key.clone(), None)).collect();
        changes.iter().for_each(|(key, _)| self.resize(key, 0));
        for (key, record) in records {
            let Some(record) = record else { continue };
            self.resize(&key, 0);
            let text = record.encode(MAX_TOTAL_BYTES.saturating_sub(self.total.load(Ordering::Relaxed)));
            self.resize(&key, text.len());
            changes.push((key, Some(text)));
        }
        changes
    }

    /// Notes that the last changes are durable.
    pub(super) fn written(&mut self) {
        self.sizes.retain(|_, size| *size > 0);
        self.is_in_doubt = false;
    }

    fn resize(&mut self, key: &str, size: usize) {
        self.total.fetch_add(size, Ordering::Relaxed);
        self.total.fetch_sub(self.sizes.insert(key.to_owned(), size).unwrap_or(0), Ordering::Relaxed);
    }
}

impl Drop for Roster {
    fn drop(&mut self) {
        self.total.fetch_sub(self.sizes.values().sum(), Ordering::Relaxed);
    }
}
