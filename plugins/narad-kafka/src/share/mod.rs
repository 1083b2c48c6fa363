//! The records of share groups: the share group `G` is the `/v1` group `G` of each topic that it subscribes to.
//!
//! The broker's queues own the leases, counts and positions, and `groups` knows the members. Clients acknowledge by
//! offset, so a share session keeps the receipts. It gives their leases back when its connection ends.

mod acknowledge;
mod answer;
mod directory;
mod fetch;
mod lease;
mod name;
mod offsets;
mod receipts;
mod session;
mod sessions;
pub(crate) mod settings;

pub(crate) use self::{
    acknowledge::acknowledge,
    directory::Directory,
    fetch::fetch,
    name::Name,
    offsets::describe_offsets,
    sessions::{Sessions, check_member_id, end_sessions},
};
