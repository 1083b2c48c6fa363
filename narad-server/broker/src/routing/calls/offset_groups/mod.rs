//! Joins what coordinators know of offset groups with what the shards know of their partitions.
//!
//! The group that a front end coordinates as `mail.billing` is called `mail:billing` in reports and requests. No group
//! with leases can have a colon in its name.

pub(crate) mod census;
pub(crate) mod corrections;
pub(crate) mod markers;
pub(crate) mod moves;
pub(crate) mod reports;
pub(crate) mod spans;
pub(crate) mod upkeep;

pub use self::reports::{GroupPartition, OffsetGroup};
pub(crate) use self::upkeep::is_offset_group;
