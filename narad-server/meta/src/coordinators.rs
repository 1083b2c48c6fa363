//! Keeps which shard coordinates the names of each slot. A pick never changes, because that shard has their tables.

use std::collections::BTreeMap;

use redb::{ReadTransaction, ReadableTable};

use crate::{
    failure::Failure,
    tables::{COORDINATORS, open_if_there},
    writing::Writing,
};

pub(super) fn all(transaction: &ReadTransaction) -> Result<BTreeMap<u32, u32>, Failure> {
    let mut picks = BTreeMap::new();
    if let Some(table) = open_if_there(transaction, COORDINATORS)? {
        for entry in table.iter()? {
            let (slot, shard) = entry?;
            picks.insert(slot.value(), shard.value());
        }
    }
    Ok(picks)
}

/// Gives `slot` to `shard`, unless it has one. Returns the shard that it has.
pub(super) fn pick(transaction: &Writing<'_>, slot: u32, shard: u32) -> Result<u32, Failure> {
    let mut table = transaction.coordinators()?;
    let shard = table.get(slot)?.map_or(shard, |picked| picked.value());
    table.insert(slot, shard)?;
    Ok(shard)
}
