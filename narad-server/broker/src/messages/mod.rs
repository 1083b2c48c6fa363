//! Produces, consumes and replays messages.

pub(crate) mod consume;
pub(crate) mod dead_letters;
pub(crate) mod headers;
pub(crate) mod produce;
pub(crate) mod quotas;
pub(crate) mod redrive;
pub(crate) mod replay;
