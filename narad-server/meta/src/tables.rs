//! The tables of the embedded metastore. Their names and types are part of the file format.
//!
//! Name each new table in `rewrite.rs` too.

use redb::{Key, ReadOnlyTable, ReadTransaction, TableDefinition, TableError, Value};

use crate::failure::Failure;

/// Opens a table, or returns `None` if the file predates the table.
pub(super) fn open_if_there<K: Key + 'static, V: Value + 'static>(
    transaction: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<Option<ReadOnlyTable<K, V>>, Failure> {
    match transaction.open_table(table) {
        Ok(table) => Ok(Some(table)),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Topic records by name.
pub(super) const TOPICS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("topics");
/// Topic names by their lower-case form, so that no two differ only in case.
pub(super) const FOLDED: TableDefinition<'_, &str, &str> = TableDefinition::new("topics_folded");
/// The names of deleted topics, by hexadecimal incarnation. Missing in old files.
pub(super) const DELETED: TableDefinition<'_, &str, &str> = TableDefinition::new("topics_deleted");
/// User records by name. Missing in old files.
pub(super) const USERS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("users");
/// The store's own numbers: `version`, `id` and `rewrite`.
pub(super) const NUMBERS: TableDefinition<'_, &str, u64> = TableDefinition::new("numbers");
/// Schema texts by hexadecimal incarnation and version, counted from 1. Missing in old files.
pub(super) const SCHEMAS: TableDefinition<'_, (&str, u32), &str> = TableDefinition::new("topic_schemas");
/// Consumer groups by hexadecimal incarnation of the topic and by name. Missing in old files.
pub(super) const GROUPS: TableDefinition<'_, (&str, &str), &[u8]> = TableDefinition::new("consumer_groups");
/// The shard that coordinates the names of each slot. Missing until the first pick.
pub(super) const COORDINATORS: TableDefinition<'_, u32, u32> = TableDefinition::new("coordinators");
/// The parent's name by the child's name. Missing in old files.
pub(super) const LINKS: TableDefinition<'_, &str, &str> = TableDefinition::new("links");
