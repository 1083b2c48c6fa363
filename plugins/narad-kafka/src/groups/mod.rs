//! Consumer groups.

mod registry;

pub(crate) use self::registry::{Claim, Kind, Registry};
