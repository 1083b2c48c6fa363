//! Keeps the id of the metadata: a random number that is picked at its first use, and never changes.

use redb::{ReadTransaction, ReadableTable};

use crate::{
    failure::Failure,
    tables::{NUMBERS, open_if_there},
    writing::Writing,
};

/// Its key among the numbers. Older releases keep that entry without reading it.
const ID: &str = "id";

pub(super) fn find(transaction: &ReadTransaction) -> Result<Option<u64>, Failure> {
    let Some(numbers) = open_if_there(transaction, NUMBERS)? else { return Ok(None) };
    Ok(numbers.get(ID)?.map(|stored| stored.value()))
}

/// Stores `id`, unless there is one. Returns the stored id.
pub(super) fn pick(transaction: &Writing<'_>, id: u64) -> Result<u64, Failure> {
    let mut numbers = transaction.numbers()?;
    let id = numbers.get(ID)?.map_or(id, |stored| stored.value());
    numbers.insert(ID, id)?;
    Ok(id)
}
