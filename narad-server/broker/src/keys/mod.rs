//! Says which partition a key has. Does no I/O: `topics/placement/` reads and stores.
//!
//! The broker picks the partition of a key by a hash, but a producer can name the partition, and Kafka's producers always
//! do. So a topic remembers which of the known hashes explain all its keys, and the broker uses the first of them. Only an
//! ordered topic refuses a producer, for a key that would leave no hash.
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
    placement::{Homes, Placement, Spread},
};
