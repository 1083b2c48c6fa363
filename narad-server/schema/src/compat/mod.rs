//! Checks that a new version of a schema accepts every document that the current one accepts.
//!
//! The comparison goes keyword by keyword and is conservative: if it cannot tell, it refuses the new version and names
//! the place. `docs/reference/api/topics.md` states the rule. There is one exception. If the current version does not describe a
//! property and allows further ones, the new version may add it as an optional property.

mod array;
mod bounds;
mod combine;
mod comparison;
mod object;
#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
mod value;

pub use self::comparison::Incompatible;
pub(super) use self::comparison::check;
use self::comparison::{ANYTHING, Comparison, Outcome, escaped, refuse};
