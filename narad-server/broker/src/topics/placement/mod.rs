//! Reads and stores where the keys of a topic lie. `keys/` has the rules.
//!
//! | file | job |
//! | --- | --- |
//! | `start.rs` | gives a new topic its placement, and fixes the hash of a child before it gets copies |
//! | `sample.rs` | reads messages of a topic that has no placement stored |
//! | `upkeep.rs` | stores each change in the topic's table, before the write goes on |
//! | `purge.rs` | resets the placement of a topic that a purge has emptied |

mod purge;
mod sample;
mod start;
mod upkeep;

pub(super) use self::upkeep::Placing;
