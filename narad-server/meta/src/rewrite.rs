//! Copies the current records to a new file, to be rid of their old versions.
//!
//! redb leaves an old record in its file until it needs the page again, and a backup copies the whole file. So a change
//! that removes a secret asks for a rewrite. The request is a part of its transaction, and survives a crash.

use std::io;

use redb::{Key, ReadTransaction, ReadableTable, TableDefinition, Value, WriteTransaction};

use crate::{
    failure::Failure,
    tables::{COORDINATORS, DELETED, FOLDED, GROUPS, LINKS, NUMBERS, SCHEMAS, TOPICS, USERS, open_if_there},
    writing::Writing,
};

/// The key of the request among the numbers.
const REQUEST: &str = "rewrite";

pub(super) fn request(transaction: &Writing<'_>) -> Result<(), Failure> {
    transaction.numbers()?.insert(REQUEST, 1_u64)?;
    Ok(())
}

pub(super) fn is_requested(numbers: &impl ReadableTable<&'static str, u64>) -> Result<bool, Failure> {
    Ok(numbers.get(REQUEST)?.is_some())
}

/// Copies all records but the request.
///
/// # Errors
/// Also if `from` has a table that is not copied here.
pub(super) fn copy_all(from: &ReadTransaction, to: &WriteTransaction) -> Result<(), Failure> {
    let found = [
        copy(from, to, COORDINATORS)?,
        copy(from, to, DELETED)?,
        copy(from, to, FOLDED)?,
        copy(from, to, GROUPS)?,
        copy(from, to, LINKS)?,
        copy(from, to, NUMBERS)?,
        copy(from, to, SCHEMAS)?,
        copy(from, to, TOPICS)?,
        copy(from, to, USERS)?,
    ];
    if found.into_iter().filter(|is_there| *is_there).count() != from.list_tables()?.count() {
        return Err(io::Error::other("it has a table that this program does not know").into());
    }
    to.open_table(NUMBERS)?.remove(REQUEST)?;
    Ok(())
}

/// Returns false if `from` lacks the table.
fn copy<K: Key + 'static, V: Value + 'static>(
    from: &ReadTransaction,
    to: &WriteTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<bool, Failure> {
    let Some(source) = open_if_there(from, table)? else { return Ok(false) };
    let mut target = to.open_table(table)?;
    for entry in source.iter()? {
        let (key, value) = entry?;
        target.insert(key.value(), value.value())?;
    }
    Ok(true)
}
