//! Quotas: how much a topic accepts, and how much a user produces, consumes and stores.
//!
//! These types count and compare. The broker decides which quotas a request counts against.

mod bucket;
mod exceeded;
mod in_flight;
mod rates;
mod storage;
mod users;

pub(crate) use bucket::Bucket;
pub(crate) use exceeded::whole_seconds;
pub use exceeded::{Exceeded, Scope};
pub use in_flight::{Identity, InFlightLimit, Slot, TooManyInFlight};
pub use rates::{Amount, RateLimits};
pub use storage::StoredBytes;
pub use users::{Owner, UserQuotas, UserRates};
