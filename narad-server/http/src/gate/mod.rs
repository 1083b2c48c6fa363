//! The middleware around every handler: admission, limits and request metrics.

pub(crate) mod admit;
pub(crate) mod body;
pub(crate) mod counting;
pub(crate) mod guard;
pub(crate) mod head;
pub(crate) mod query;
