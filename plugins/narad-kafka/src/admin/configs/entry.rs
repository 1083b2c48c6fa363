//! A setting as clients see it, and a change of it. Each kind of resource uses these.

use kafka_protocol::{ResponseError, protocol::StrBytes};

use crate::fault::{Fault, Result};

/// A setting with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    pub(crate) source: Source,
    pub(crate) kind: Kind,
}

/// Where a value comes from, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Topic = 1,
    /// The configuration of the broker. Clients cannot change it.
    Broker = 4,
    Default = 5,
    Group = 8,
}

/// The type of a value, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

/// The changes of one resource. They are made all or none.
#[derive(Debug)]
pub(crate) struct Changes<'a> {
    /// True if the settings that are not in the list go back to their defaults.
    pub(crate) replaces_all: bool,
    pub(crate) list: Vec<Change<'a>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'a> {
    pub(crate) name: &'a str,
    pub(crate) operation: Operation<'a>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation<'a> {
    Set(&'a str),
    /// Goes back to the default.
    Delete,
    /// Adds elements to a list.
    Append(&'a str),
    /// Removes elements from a list.
    Subtract(&'a str),
}

impl<'a> Change<'a> {
    /// Returns the change of CreateTopics or AlterConfigs.
    pub(crate) fn set(name: &'a str, value: Option<&'a StrBytes>) -> Result<Self> {
        let value = value.ok_or_else(|| invalid(name, "the value is null"))?;
        Ok(Self { name, operation: Operation::Set(value.trim()) })
    }

    /// Returns the change of IncrementalAlterConfigs.
    pub(super) fn numbered(name: &'a str, operation: i8, value: Option<&'a StrBytes>) -> Result<Self> {
        let malformed = |reason: &str| Fault::new(ResponseError::InvalidRequest, format!("{name}: {reason}"));
        let value = || value.map(|value| value.trim()).ok_or_else(|| malformed("the value is null"));
        let operation = match operation {
            0 => Operation::Set(value()?),
            1 => Operation::Delete,
            2 => Operation::Append(value()?),
            3 => Operation::Subtract(value()?),
            _ => return Err(malformed("the operation is unknown")),
        };
        Ok(Self { name, operation })
    }
}

/// Refuses the setting `name`.
pub(crate) fn invalid(name: &str, reason: impl std::fmt::Display) -> Fault {
    Fault::new(ResponseError::InvalidConfig, format!("{name}: {reason}"))
}
