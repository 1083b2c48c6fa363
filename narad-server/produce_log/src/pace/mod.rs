//! Sets the pace of commits.

mod arrivals;
mod held;
mod rest;
mod wait_budget;

pub(crate) use arrivals::Arrivals;
pub(crate) use held::{Held, LANE_SHARE};
pub(crate) use rest::Rest;
pub(crate) use wait_budget::WaitBudget;
