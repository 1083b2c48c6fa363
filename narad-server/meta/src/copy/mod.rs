//! A copy of the metadata on another node. It answers reads from memory, and passes changes to the leader, which has
//! the [`RedbMetaStore`](crate::RedbMetaStore).
//!
//! Only bytes cross: the leader's [`image`](crate::RedbMetaStore::image) goes to [`MetaCopy::load`], and a change goes
//! through [`Leader::change`] to [`answer`](crate::RedbMetaStore::answer).

pub(crate) mod change;
mod image;
mod store;

pub use store::{Leader, MetaCopy};
