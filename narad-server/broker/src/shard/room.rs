//! Remembers a request that a quota has refused, so that retention can make room for its repeat.

use narad_produce_log::Staged;

use super::{Hosted, Shard};

/// The room that retention should make in a topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wish {
    pub(super) bytes: u64,
    /// The version of the metadata at the refusal.
    pub(super) version: u64,
    /// Messages from after this Unix time are not deleted for it.
    pub(super) refused_at_ms: i64,
}

/// See [`ShardApi::want_room`](super::ShardApi::want_room).
pub(super) fn want(shard: &Shard, hosted: &Hosted, bytes: Option<u64>) -> Option<u64> {
    let wish = bytes.map(|bytes| Wish {
        bytes,
        version: *shard.meta.version().borrow(),
        refused_at_ms: shard.runtime.clock().unix_ms(),
    });
    let before = std::mem::replace(&mut *hosted.state.wish.lock(), wish);
    if wish.is_some() {
        shard.store.sweep_soon(&hosted.topic.name);
    }
    before.map(|before| before.bytes)
}

/// See [`ShardApi::use_room`](super::ShardApi::use_room).
pub(super) fn deduct(hosted: &Hosted, staged: &[Staged]) -> bool {
    let is_met = |wish: &mut Wish| {
        // A shard may see only its part of the request.
        let bytes =
            staged.iter().map(Staged::size).sum::<usize>().saturating_mul(hosted.topic.shards().len());
        wish.bytes = wish.bytes.saturating_sub(bytes as u64);
        wish.bytes == 0
    };
    hosted.state.wish.lock().take_if(is_met).is_some()
}
