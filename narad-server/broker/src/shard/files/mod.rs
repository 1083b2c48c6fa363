//! The directories of topics: where they lie, whether they are complete, and how they come and go.

mod decided;
pub(super) mod directories;
pub(super) mod durability;
mod evidence;
pub(super) mod loss;
pub(super) mod own_record;
pub(super) mod reached;
mod scratch;
pub(super) mod separate;
pub(super) mod staging;
pub(super) mod transfer;
pub(super) mod unreported;
pub(super) mod upgrade;
