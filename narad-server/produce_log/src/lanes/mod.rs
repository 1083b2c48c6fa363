//! The lanes. A partition's lane holds the messages that wait for it, in the order of the produce log, and owns every
//! commit to it.
//!
//! Messages come in through `bundle.rs` and `entry.rs`, wait in `lane.rs`, and leave through `driver.rs` and
//! `commit.rs`. `direct.rs` lets a producer commit in the turn of an empty lane. Only `catch_up.rs` and `reload.rs` read
//! the produce log. `parking.rs` keeps a lane that is stuck from holding the checkpoint back. The
//! module `pace` decides how long a bundle or a lane waits for more messages.

mod bundle;
mod catch_up;
mod commit;
mod direct;
mod driver;
mod entry;
mod failing;
mod gather;
mod lane;
mod parking;
mod reload;
mod repeats;
mod slots;
mod table;
mod waiting;
mod waits;

pub(crate) use bundle::Bundles;
pub(crate) use direct::{Direct, SlowCommit, Tried};
pub(crate) use entry::Requests;
pub use failing::FailingPartition;
pub(crate) use table::Lanes;
pub use waiting::Waiting;
