//! Stores the versions of topics' schemas, in the transaction that changes the topic.

use std::sync::Arc;

use narad_core::identity::Incarnation;
use redb::{ReadTransaction, ReadableTable};

use crate::{
    SchemaChange, SchemaVersion,
    failure::Failure,
    tables::{SCHEMAS, open_if_there},
    writing::Writing,
};

/// Writes one version.
pub(super) fn put(
    transaction: &Writing<'_>,
    id: Incarnation,
    version: u32,
    text: &str,
) -> Result<(), Failure> {
    transaction.schemas_of(id)?.insert((id.to_string().as_str(), version), text)?;
    Ok(())
}

/// Writes the new version, or removes all versions.
pub(super) fn apply(
    transaction: &Writing<'_>,
    id: Incarnation,
    change: &SchemaChange,
) -> Result<(), Failure> {
    if change.is_removal() {
        remove(transaction, id)
    } else {
        put(transaction, id, change.version(), &change.text)
    }
}

/// Copies another topic's versions, up to `version`, to a topic without a schema.
pub(super) fn copy(
    transaction: &Writing<'_>,
    from: Incarnation,
    version: u32,
    to: Incarnation,
) -> Result<(), Failure> {
    if version == 0 {
        return Ok(());
    }
    let mut table = transaction.schemas_of(to)?;
    let (from, to) = (from.to_string(), to.to_string());
    for version in 1..=version {
        let text = table.get((from.as_str(), version))?.map(|text| text.value().to_owned());
        if let Some(text) = text {
            table.insert((to.as_str(), version), text.as_str())?;
        }
    }
    Ok(())
}

/// Returns true if both topics have the same text for `version`.
pub(super) fn same(
    transaction: &Writing<'_>,
    one: Incarnation,
    other: Incarnation,
    version: u32,
) -> Result<bool, Failure> {
    if version == 0 {
        return Ok(true);
    }
    let table = transaction.read(SCHEMAS)?;
    let one = table.get((one.to_string().as_str(), version))?;
    let other = table.get((other.to_string().as_str(), version))?;
    Ok(one.zip(other).is_some_and(|(one, other)| one.value() == other.value()))
}

/// Removes all versions of a topic.
pub(super) fn remove(transaction: &Writing<'_>, id: Incarnation) -> Result<(), Failure> {
    let mut table = transaction.schemas_of(id)?;
    let id = id.to_string();
    table.retain_in((id.as_str(), 0)..=(id.as_str(), u32::MAX), |_, _| false)?;
    Ok(())
}

/// Returns all versions of a topic, in order.
pub(super) fn all(transaction: &ReadTransaction, id: Incarnation) -> Result<Vec<SchemaVersion>, Failure> {
    let Some(table) = open_if_there(transaction, SCHEMAS)? else { return Ok(Vec::new()) };
    let id = id.to_string();
    let versions = table.range((id.as_str(), 0)..=(id.as_str(), u32::MAX))?.map(|entry| {
        let (key, text) = entry?;
        Ok(SchemaVersion { version: key.value().1, text: text.value().into() })
    });
    versions.collect()
}

/// Returns one version of a topic.
pub(super) fn one(
    transaction: &ReadTransaction,
    id: Incarnation,
    version: u32,
) -> Result<Option<Arc<str>>, Failure> {
    let Some(table) = open_if_there(transaction, SCHEMAS)? else { return Ok(None) };
    Ok(table.get((id.to_string().as_str(), version))?.map(|text| text.value().into()))
}
