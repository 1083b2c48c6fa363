//! The broker's errors.

mod from;
mod kind;
mod refusals;
mod shared;
mod variants;

pub use self::{kind::ErrorKind, variants::BrokerError};
pub(crate) use self::{refusals::check_time, variants::without_path};
