//! Keeps each key of a topic in one partition.
//!
//! The broker picks the partition of a key by a hash, but a producer can name the partition, and Kafka's producers always
//! do. So a topic remembers which hashes explain where its keys lie, and the broker uses one of them. A compacted or ordered
//! topic refuses a write that would give a key a second partition.
//!
//! | file | job |
//! | --- | --- |
//! | `hash.rs` | the broker's own hash, and those of Kafka's clients |
//! | `rule.rs` | says how a write changes the placement, or why it is refused. It does no I/O |
//! | `sample.rs` | finds the placement of a topic that has none stored, from its messages |
//! | `upkeep.rs` | stores each change in the topic's table, before the write goes on |

mod hash;
mod rule;
mod sample;
#[cfg(test)]
mod tests;
mod upkeep;

pub(crate) use self::{
    hash::KeyHash,
    rule::{Key, Keyed},
};
pub(super) use self::{rule::Placement, upkeep::Placing};
