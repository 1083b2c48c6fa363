//! The middleware around every handler: admission, limits and request metrics.

pub(crate) mod admit;
pub(crate) mod body;
mod checks;
pub(crate) mod counting;
pub(crate) mod guard;
mod head;
mod query;
pub(crate) mod unsent;

pub(crate) use checks::{Admitted, prepare};
