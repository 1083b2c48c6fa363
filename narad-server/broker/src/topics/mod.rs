//! Topics, with their links, schemas and consumer groups.

pub(crate) mod adoption;
pub(crate) mod counters;
pub(crate) mod groups;
pub(crate) mod links;
pub(crate) mod manage;
pub(crate) mod schemas;
