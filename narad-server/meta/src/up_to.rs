//! Bounded integers for JSON bodies. An error names the limits, not the Rust type that holds the number.

use std::{borrow::Cow, fmt};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, de};

/// A whole number from 0 to `MOST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct UpTo<const MOST: u64>(u64);

/// The number is more than the type allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{number} is more than {most}")]
pub struct TooLarge {
    number: u64,
    most: u64,
}

impl<const MOST: u64> UpTo<MOST> {
    /// 0, which always fits.
    pub const ZERO: Self = Self(0);

    /// Checks `number`.
    ///
    /// # Errors
    /// It is more than `MOST`.
    pub const fn new(number: u64) -> Result<Self, TooLarge> {
        if number <= MOST { Ok(Self(number)) } else { Err(TooLarge { number, most: MOST }) }
    }
}

impl<const MOST: u64> From<UpTo<MOST>> for u64 {
    fn from(number: UpTo<MOST>) -> Self {
        number.0
    }
}

impl<const MOST: u64> From<UpTo<MOST>> for u32 {
    /// Compiles only if `MOST` fits.
    fn from(number: UpTo<MOST>) -> Self {
        const { assert!(MOST <= Self::MAX as u64, "the number may not fit") };
        Self::try_from(number.0).unwrap_or(Self::MAX)
    }
}

impl<'de, const MOST: u64> Deserialize<'de> for UpTo<MOST> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_u64(Whole)
    }
}

struct Whole<const MOST: u64>;

impl<const MOST: u64> de::Visitor<'_> for Whole<MOST> {
    type Value = UpTo<MOST>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a whole number from 0 to {MOST}")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
        UpTo::new(number).map_err(|_| E::invalid_value(de::Unexpected::Unsigned(number), &self))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Self::Value, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::invalid_value(de::Unexpected::Signed(number), &self)),
        }
    }
}

impl<const MOST: u64> JsonSchema for UpTo<MOST> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("UpTo{MOST}").into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "integer", "minimum": 0, "maximum": MOST})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_bounds() {
        let read = |text: &str| serde_json::from_str::<UpTo<108>>(text).map_err(|error| error.to_string());
        assert_eq!(read("108").map(u32::from), Ok(108));
        for text in ["-1", "109", "1.5", "1.0", "\"3\"", "null", "18446744073709551615", "1e3"] {
            let error = read(text).unwrap_err();
            assert!(error.contains("a whole number from 0 to 108"), "{text}: {error}");
        }
    }
}
