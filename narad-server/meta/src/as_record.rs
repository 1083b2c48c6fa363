//! Sends a topic or a user as its [record](Recorded). Name this module in `#[serde(with)]`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::copy::change::{HasRecord, Recorded};

/// # Errors
/// Those of `serializer`.
pub fn serialize<T: HasRecord + Clone, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    Recorded(value.clone()).serialize(serializer)
}

/// # Errors
/// This version of the program cannot read the record.
pub fn deserialize<'de, T: HasRecord, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    Recorded::deserialize(deserializer).map(|Recorded(value)| value)
}
