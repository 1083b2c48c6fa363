//! A copy of the metadata on another node. It answers reads from memory, and passes changes to the leader, which has
//! the [`RedbMetaStore`](crate::RedbMetaStore).
//!
//! Only bytes cross: the leader's [image](crate::image_after) goes to [`MetaCopy::load`], and a change goes through
//! [`Leader::change`] to [`answer`](crate::RedbMetaStore::answer). An image names only the topics that were deleted since
//! the one before. A copy asks the leader about older deletes.

pub(crate) mod change;
pub(crate) mod image;
mod records;
pub(crate) mod store;

pub use store::{Leader, MetaCopy};
