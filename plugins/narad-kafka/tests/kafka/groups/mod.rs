//! Consumer groups, through the socket. The rules of rebalances have their tests beside the coordinators.

mod classic;
mod consumer;
mod costs;
mod grants;
mod losses;
mod mixed;
mod offsets;
mod operators;
pub(crate) mod requests;
mod restarts;
