//! Groups that read by offset. A front end coordinates their members, and the broker keeps their positions.
//!
//! Such a group has no leases, and no retention policy waits for it. Its positions lie in the tables of its name.

mod expiry;
mod members;
mod positions;

pub(crate) use self::{
    expiry::sweep_pause,
    members::Presence,
    positions::{Positions, change_of},
};
pub use self::{
    members::{Attendance, GroupMember},
    positions::Position,
};
