//! The handlers. Each translates a request for a coordinator or for the broker, and the outcome back.

pub(super) mod admin;
pub(super) mod classic;
pub(super) mod commit;
pub(super) mod consumer;
pub(super) mod describe;
pub(super) mod describe_share;
pub(super) mod fetch;
pub(super) mod find;
pub(super) mod pending;
pub(super) mod share;
pub(super) mod share_offsets;
mod subscription;
