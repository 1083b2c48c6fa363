//! A copy of the metadata on another node. It answers reads from memory, and passes changes to the leader, which has
//! the [`RedbMetaStore`](crate::RedbMetaStore).
//!
//! Only bytes cross: the leader's [`image`](crate::RedbMetaStore::image) goes to [`MetaCopy::load`], and a change goes
//! through [`Leader::change`] to [`answer`](crate::RedbMetaStore::answer). The nodes of a broker load images that have
//! only the changed records, and ask the leader about older deletes.

pub(crate) mod change;
pub(crate) mod image;
mod records;
pub(crate) mod store;

pub use store::{Leader, MetaCopy};
