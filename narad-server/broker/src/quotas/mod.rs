//! Checks requests against the quotas of topics and users.
//!
//! [`Session`](crate::Session) decides whose quotas a request counts against. The broker's own copies, for child topics
//! and dead letters, count against no quota: their messages were already accepted.

mod produce;
mod stored;
mod users;

pub(crate) use users::Payer;
