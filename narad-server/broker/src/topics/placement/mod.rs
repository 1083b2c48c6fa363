//! Reads and stores where the keys of a topic lie. `keys/` has the rules.
//!
//! | file | job |
//! | --- | --- |
//! | `sample.rs` | reads messages of a topic that has no placement stored |
//! | `upkeep.rs` | stores each change in the topic's table, before the write goes on |
//! | `children.rs` | fixes the hash of a child before it gets copies |

mod children;
mod sample;
mod upkeep;

pub(super) use self::upkeep::Placing;
