//! The broker's errors.

mod from;
mod kind;
mod refusals;
mod shared;
mod variants;

pub(crate) use self::refusals::check_time;
pub use self::{kind::ErrorKind, variants::BrokerError};
