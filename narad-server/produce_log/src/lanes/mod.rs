//! The lanes: one for each partition that has messages on their way.

pub(crate) mod direct;
pub(crate) mod failing;
pub(crate) mod lane;
