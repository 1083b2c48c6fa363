//! The small table in which front ends keep their own data of a topic.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

/// The most bytes of keys and values in the table of a topic.
const MAX_TABLE_BYTES: usize = 64 << 10;

/// Texts by key. A front end begins its keys with its name and a dot.
pub type Table = Arc<BTreeMap<String, String>>;

/// A change of a table. It is made whole or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableChange {
    expected: Vec<(String, Option<String>)>,
    new: Vec<(String, Option<String>)>,
}

/// Why a [`TableChange`] was not made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum TableRefusal {
    /// A key does not have the expected value.
    #[error("the key {0} of the table was changed meanwhile")]
    Changed(String),
    /// The table would be too large.
    #[error("the table would have {0} bytes; at most {MAX_TABLE_BYTES} are kept")]
    TooLarge(usize),
}

impl TableChange {
    /// Gives `key` a value. `None` removes it.
    pub fn set(&mut self, key: impl Into<String>, value: Option<String>) -> &mut Self {
        self.new.push((key.into(), value));
        self
    }

    /// Makes the change only if `key` has this value, or with `None` only if it has none.
    pub fn only_if(&mut self, key: impl Into<String>, value: Option<String>) -> &mut Self {
        self.expected.push((key.into(), value));
        self
    }

    /// Returns true if it sets nothing.
    pub fn is_empty(&self) -> bool {
        self.new.is_empty()
    }

    /// Returns the keys that it sets or removes.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.new.iter().map(|(key, _)| &**key)
    }

    /// Returns `table` with this change.
    ///
    /// # Errors
    /// A condition does not hold, or the table would be too large.
    pub fn applied_to(&self, table: &Table) -> Result<Table, TableRefusal> {
        if let Some((key, _)) = self.expected.iter().find(|(key, value)| table.get(key) != value.as_ref()) {
            return Err(TableRefusal::Changed(key.clone()));
        }
        let mut table = BTreeMap::clone(table);
        for (key, value) in &self.new {
            match value {
                Some(value) => table.insert(key.clone(), value.clone()),
                None => table.remove(key),
            };
        }
        match table.iter().map(|(key, value)| key.len() + value.len()).sum() {
            ..=MAX_TABLE_BYTES => Ok(Arc::new(table)),
            bytes => Err(TableRefusal::TooLarge(bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_needs_its_conditions_and_room() {
        let text = |text: &str| Some(text.to_owned());
        let table =
            TableChange::default().set("a", text("1")).set("b", text("2")).applied_to(&Table::default());
        let table = table.unwrap();

        let changed = TableChange::default()
            .only_if("a", text("1"))
            .only_if("c", None)
            .set("b", None)
            .applied_to(&table);
        let stale = TableChange::default().only_if("a", None).set("b", None).applied_to(&table);
        let large = TableChange::default().set("c", Some("x".repeat(MAX_TABLE_BYTES - 4))).applied_to(&table);

        assert_eq!(changed.unwrap().keys().collect::<Vec<_>>(), ["a"]);
        assert_eq!(stale, Err(TableRefusal::Changed("a".to_owned())));
        assert_eq!(large, Err(TableRefusal::TooLarge(MAX_TABLE_BYTES + 1)));
    }
}
