//! Keeps each key of a topic in one partition. Does no I/O: `topics/placement/` reads and stores.
//!
//! The broker picks the partition of a key by a hash, but a producer can name the partition, and Kafka's producers always
//! do. So a topic remembers which hashes explain where its keys lie, and the broker uses one of them. Once the broker relies
//! on a hash, it refuses the records of a producer that has another.
//!
//! | file | job |
//! | --- | --- |
//! | `hash.rs` | the broker's own hash, and those of Kafka's clients |
//! | `key.rs` | what counts of a message |
//! | `placement.rs` | what a topic stores, and which partition that gives a key |
//! | `rule.rs` | says how a write changes the placement, or why it is refused |
//! | `explain.rs` | finds the placement of a topic that has none stored, from its messages |

mod explain;
mod hash;
mod key;
mod placement;
mod rule;
#[cfg(test)]
mod tests;

pub(crate) use self::{
    explain::Found,
    hash::KeyHash,
    key::{Key, Keyed},
    placement::{Homes, PLACEMENT, Placement, Spread},
    rule::{FIRST_KEYS, is_strict},
};
