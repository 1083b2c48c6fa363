//! The tables of a shard while a commit changes them. Each change sees the earlier ones, and no reader sees any yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use narad_meta::{Table, TableChange};
use parking_lot::Mutex;

use super::{
    table_file::Edit,
    tables::{Key, MAX_BYTES, edit, size},
};
use crate::BrokerError;

/// New values by key. `None` removes a key.
pub(super) type Values = BTreeMap<String, Option<String>>;

pub(super) struct Draft<'a> {
    stored: &'a Mutex<BTreeMap<Key, Table>>,
    pub(super) changed: BTreeMap<Key, Table>,
    /// What the commit writes.
    pub(super) edits: Vec<Edit>,
    /// The size of all tables.
    pub(super) bytes: usize,
}

impl<'a> Draft<'a> {
    pub(super) fn new(stored: &'a Mutex<BTreeMap<Key, Table>>, bytes: usize) -> Self {
        Self { stored, changed: BTreeMap::new(), edits: Vec::new(), bytes }
    }

    pub(super) fn get(&self, key: &Key) -> Table {
        self.changed.get(key).cloned().or_else(|| self.stored.lock().get(key).cloned()).unwrap_or_default()
    }

    /// Returns the keys in `range`. Their tables may be empty by now.
    pub(super) fn keys(&self, range: Range<Key>) -> BTreeSet<Key> {
        let stored = self.stored.lock();
        stored.range(range.clone()).chain(self.changed.range(range)).map(|(key, _)| key.clone()).collect()
    }

    /// Makes a change within the limits of a table and of a shard, and returns the table.
    pub(super) fn change(&mut self, key: Key, change: &TableChange) -> Result<Table, BrokerError> {
        let before = self.get(&key);
        let table = change.applied_to(&before)?;
        self.check_room(size(&key, &table).saturating_sub(size(&key, &before)))?;
        self.replace(key, Table::clone(&table), change.keys());
        Ok(table)
    }

    /// Fails unless the tables may grow by `bytes`.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), BrokerError> {
        if bytes > 0 && self.bytes + bytes > MAX_BYTES {
            return Err(BrokerError::invalid(
                "table",
                format!("the tables of a shard keep at most {MAX_BYTES} bytes"),
            ));
        }
        Ok(())
    }

    /// Sets values without any limit, for a change that must not fail.
    pub(super) fn set(&mut self, key: Key, values: &Values) {
        if values.is_empty() {
            return;
        }
        let mut table = Arc::unwrap_or_clone(self.get(&key));
        for (name, value) in values {
            match value {
                Some(value) => table.insert(name.clone(), value.clone()),
                None => table.remove(name),
            };
        }
        self.replace(key, Arc::new(table), values.keys().map(String::as_str));
    }

    fn replace<'k>(&mut self, key: Key, table: Table, changed_keys: impl Iterator<Item = &'k str>) {
        self.bytes = (self.bytes + size(&key, &table)).saturating_sub(size(&key, &self.get(&key)));
        self.edits.push(edit(&key, &table, changed_keys));
        self.changed.insert(key, table);
    }
}
