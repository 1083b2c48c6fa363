//! Searches a partition by the create times of its records, which are in no order.
//!
//! An index has the latest time of each span of records, so a search reads only the span of its answer. The log stays
//! the only source of truth: what the index lacks is read from there.
//!
//! | file | job |
//! | --- | --- |
//! | `index.rs` | makes spans of the commits, so that their records need not be read again |
//! | `file.rs` | stores the spans beside the segments |
//! | `search.rs` | finds a record through them |

mod file;
mod index;
mod search;

pub(super) use self::index::{CreateTimes, Times, stored_size};
pub use self::search::{Created, CreatedAt};
