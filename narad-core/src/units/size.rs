//! Parses human-readable sizes: `512`, `64KiB`, `1.5MiB`, `1GB`.
//!
//! Pure functions that accept any text.

use std::{fmt, str::FromStr};

use bytesize::ByteSize;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::error::ParseError;

/// Parses a size in bytes: a plain number, or one with `B`, `KiB`, `MiB`, `GiB`, `TiB`, or the powers of ten `kB`,
/// `MB`, `GB`, `TB`. With a larger unit, fractions of a byte are dropped.
///
/// # Errors
/// `500.000` is malformed, because its point may separate thousands. So is `0.5`, which lacks its unit. A size that is
/// too large has its own error.
pub fn parse(text: &str) -> Result<u64, ParseError> {
    // Documents put a no-break space before a unit.
    let ByteSize(bytes) = text.replace(char::is_whitespace, " ").parse().map_err(|_| ParseError::NotASize)?;
    let has_point_in_bytes =
        text.contains('.') && !text.contains(|c: char| c.is_alphabetic() && !"bB".contains(c));
    // 0 often means "no limit", so nothing else may be rounded to it.
    let is_rounded_away = bytes == 0 && text.contains(|c| ('1'..='9').contains(&c));
    if has_point_in_bytes || is_rounded_away {
        return Err(ParseError::NotASize);
    }
    // The parser gives the largest number for all that are larger.
    if bytes == u64::MAX && !text.starts_with(&bytes.to_string()) {
        Err(ParseError::TooLarge)
    } else {
        Ok(bytes)
    }
}

/// A size in a configuration: bytes, or a number with a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WithUnits(pub u64);

impl FromStr for WithUnits {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map(Self)
    }
}

impl fmt::Display for WithUnits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(u32, &str); 4] = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
        let whole = |&(shift, _): &(u32, &str)| self.0 != 0 && self.0.trailing_zeros() >= shift;
        match UNITS.iter().find(|unit| whole(unit)) {
            Some((shift, unit)) => write!(f, "{}{unit}", self.0 >> shift),
            None => write!(f, "{}B", self.0),
        }
    }
}

impl Serialize for WithUnits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for WithUnits {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Size;
        impl de::Visitor<'_> for Size {
            type Value = WithUnits;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes, or a size with a unit, such as \"64MiB\"")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<WithUnits, E> {
                text.parse().map_err(E::custom)
            }
            fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<WithUnits, E> {
                Ok(WithUnits(bytes))
            }
            fn visit_i64<E: de::Error>(self, bytes: i64) -> Result<WithUnits, E> {
                let below_zero = || E::custom(format_args!("a size cannot be negative: {bytes}"));
                u64::try_from(bytes).map(WithUnits).map_err(|_| below_zero())
            }
        }
        deserializer.deserialize_any(Size)
    }
}

impl JsonSchema for WithUnits {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Size".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "type": ["string", "integer"], "minimum": 0,
            "description": "bytes, or a size with a unit, such as 64MiB or 1.5GB"
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_they_are_written() {
        for (text, bytes) in [
            ("0", 0),
            ("512", 512),
            ("512B", 512),
            ("64KiB", 65_536),
            ("10\u{a0}GB", 10_000_000_000),
            ("64 MiB", 64 << 20),
            ("1.5MiB", 3 << 19),
            ("1kB", 1000),
            ("2GB", 2_000_000_000),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "KiB", "1.2.3", "-1", "5x", "1 2", "1e3", "٣"] {
            assert_eq!(parse(text), Err(ParseError::NotASize), "{text}");
        }
        for text in ["99999999999999999999", "99999999TiB"] {
            assert_eq!(parse(text), Err(ParseError::TooLarge), "{text}");
        }
    }

    #[test]
    fn what_is_written_is_read_back() {
        for (bytes, text) in [
            (0, "0B"),
            (1000, "1000B"),
            (65_536, "64KiB"),
            (3 << 19, "1536KiB"),
            (1 << 41, "2TiB"),
            (u64::MAX, "18446744073709551615B"),
        ] {
            assert_eq!(WithUnits(bytes).to_string(), text);
            assert_eq!(text.parse(), Ok(WithUnits(bytes)));
        }
    }

    #[test]
    fn settings_take_bytes_and_units_and_nothing_else() {
        let read = |json: &str| serde_json::from_str::<WithUnits>(json).map(|size| size.0).ok();
        assert_eq!([read("512"), read("\"512\""), read("\"1MiB\"")], [Some(512), Some(512), Some(1 << 20)]);
        assert_eq!([read("-1"), read("1.5"), read("\"much\""), read("null")], [None; 4]);
    }

    #[test]
    fn a_point_never_makes_a_size_smaller_than_it_looks() {
        for text in ["500.000", "500.000B", "500.000 B", "1.500", "0.5", "1.5", "500,000", "0.0001KiB"] {
            assert_eq!(parse(text), Err(ParseError::NotASize), "{text}");
        }
    }
}
