//! Checks requests against the quotas of topics and users.
//!
//! [`Session`](crate::Session) decides whose quotas a request counts against. The broker's own copies, for child topics
//! and dead letters, count against no quota: their messages were already accepted.

mod produce;
mod stored;
mod users;
mod waiting;

pub(crate) use users::Payer;
pub(crate) use waiting::{Delayed, MAX_WAITING, delays};
