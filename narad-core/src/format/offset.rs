//! The position of a record in a partition.

use std::fmt;

/// The position of a record in a partition: 0 for the first record ever written, and one more for each that follows.
///
/// The format stores offsets as `i64 ≥ 0`, so the largest is 2⁶³ − 1. That value is only ever an exclusive end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize)]
#[serde(transparent)]
pub struct Offset(u64);

impl<'de> serde::Deserialize<'de> for Offset {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(u64::deserialize(deserializer)?)
            .ok_or_else(|| serde::de::Error::custom("too large for an offset"))
    }
}

impl Offset {
    /// The first offset of a partition.
    pub const ZERO: Self = Self(0);
    /// The largest offset the format can express.
    pub const MAX: Self = Self(i64::MAX as u64);

    /// Creates an offset. `None` above [`Offset::MAX`].
    pub const fn new(value: u64) -> Option<Self> {
        if value <= Self::MAX.0 { Some(Self(value)) } else { None }
    }

    /// Decodes a stored offset. `None` if it is negative.
    pub const fn from_i64(value: i64) -> Option<Self> {
        if value >= 0 { Some(Self(value.cast_unsigned())) } else { None }
    }

    /// Returns the plain number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the stored form.
    pub const fn to_i64(self) -> i64 {
        self.0.cast_signed()
    }

    /// Adds `count` records. `None` past [`Offset::MAX`].
    pub const fn checked_add(self, count: u64) -> Option<Self> {
        match self.0.checked_add(count) {
            Some(sum) => Self::new(sum),
            None => None,
        }
    }

    /// Adds `count` records, up to [`Offset::MAX`].
    pub fn saturating_add(self, count: u64) -> Self {
        self.checked_add(count).unwrap_or(Self::MAX)
    }

    /// Returns the offset before this one. `None` for [`Offset::ZERO`].
    pub fn previous(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }

    /// Returns the number of records from `earlier` up to this offset, or 0 if `earlier` is not earlier.
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<Offset> for u64 {
    fn from(offset: Offset) -> Self {
        offset.0
    }
}

impl From<u32> for Offset {
    fn from(value: u32) -> Self {
        Self(u64::from(value))
    }
}
