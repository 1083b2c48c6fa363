//! Users, their tokens and their limits.

pub(crate) mod accounts;
pub(crate) mod limits;
pub(crate) mod tokens;
