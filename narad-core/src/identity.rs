//! The identity of a log, which plugins receive with each call.

use std::{fmt, str::FromStr, sync::Arc};

use crate::error::ParseError;

/// The number of a partition within its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct PartitionId(pub u32);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies one life of a topic, from its creation or restore to its delete. Written as 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Incarnation(u64);

impl Incarnation {
    /// Creates the incarnation with this number. Draw the number at random, so that two are never equal.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Incarnation {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 16 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ParseError::NotAnIncarnation);
        }
        u64::from_str_radix(text, 16).map(Self).map_err(|_| ParseError::NotAnIncarnation)
    }
}

/// The identity of a log: a topic's partition in one incarnation, or a name given at open.
///
/// An authenticating codec uses it to bind a frame to its log. It is cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LogIdentity {
    /// The topic, or the name given at open.
    pub name: Arc<str>,
    /// The topic's incarnation; `None` for a log without a topic.
    pub incarnation: Option<Incarnation>,
    /// The partition; 0 for a log without a topic.
    pub partition: PartitionId,
}

impl LogIdentity {
    /// Creates the identity of a log without a topic.
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), incarnation: None, partition: PartitionId(0) }
    }

    /// Creates the identity of a topic's partition.
    pub fn partition(topic: impl Into<Arc<str>>, incarnation: Incarnation, partition: PartitionId) -> Self {
        Self { name: topic.into(), incarnation: Some(incarnation), partition }
    }
}

impl fmt::Display for LogIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation {
            Some(_) => write!(f, "{}/{}", self.name, self.partition),
            None => f.write_str(&self.name),
        }
    }
}
