//! The plugins of the logs.

pub(crate) mod configured;
pub(crate) mod of_topic;
pub(crate) mod stored_sizes;
pub(crate) mod wake;
