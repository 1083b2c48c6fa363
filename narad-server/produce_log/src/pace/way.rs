//! Chooses the way of a request: a lone commit, a bulk commit, or the produce log with or without a bundle.

use std::{ops::RangeInclusive, time::Duration};

/// A lone message has at most this size, and a bulk commit at least. Below it, sharing an fsync saves more.
const LARGE: usize = 64 << 10;
/// Larger requests go through the produce log, and their lane splits them. As a single frame, they would use their full
/// size in memory at every read.
const LARGEST: usize = 2 << 20;
/// If a lone commit takes longer, the next runs on a worker. A blocked serving thread would cost more than it saves.
const QUICK: Duration = Duration::from_millis(1);
/// How long a bulk request waits for a slot. Also how long its commit may take, besides the time to write its bytes.
pub(crate) const BULK_TIMEOUT: Duration = Duration::from_millis(50);
/// Bytes per millisecond that a slow disk writes.
const SLOW_DISK: u64 = 20_000;
/// Bundling is on while recent commits had at least this many requests.
const CROWD: usize = 8;
/// The bounds of [`full_bundle`].
const FULL: RangeInclusive<usize> = 22..=128;
/// The largest request that joins a bundle, in bytes.
const SMALL: usize = 4 << 10;
/// After this time, a bundle leaves even if it still grows.
const LONGEST: Duration = Duration::from_millis(1);

/// What a single message finds if no other request runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lone {
    /// How many messages wait in the lanes.
    pub(crate) backlog: u64,
    /// True while lone commits pause; see [`Rest`](super::Rest).
    pub(crate) is_resting: bool,
}

/// What a request does before it goes to the produce log, in this order.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Way {
    /// True to wait for the copy of the last message, and then ask again. Otherwise a steady producer could send each
    /// message during such a copy. It would never find the broker idle, and each message would cost two fsyncs.
    pub(crate) awaits_copy: bool,
    pub(crate) tries_lone: bool,
    pub(crate) tries_bulk: bool,
}

/// What a request does at the produce log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bundling {
    /// True to join the open bundle. Otherwise that bundle leaves, and the request begins the next.
    pub(crate) joins: bool,
    /// True if the request's bundle then stays open.
    pub(crate) stays_open: bool,
}

/// Returns the way of a request whose payloads and headers have `bytes` bytes.
pub(crate) fn way(bytes: usize, has_one_partition: bool, lone: Option<Lone>) -> Way {
    let backlog = lone.filter(|lone| !lone.is_resting).map(|lone| lone.backlog);
    Way {
        awaits_copy: backlog == Some(1),
        tries_lone: backlog == Some(0) && bytes <= LARGE,
        tries_bulk: has_one_partition && (LARGE..=LARGEST).contains(&bytes),
    }
}

/// Returns true if a lone commit may run in the serving thread, when the one before it took `last`.
pub(crate) fn may_borrow_thread(last: Duration) -> bool {
    last <= QUICK
}

/// Returns how long a bulk commit of `bytes` bytes may run before it counts as late.
pub(crate) fn bulk_time(bytes: usize) -> Duration {
    BULK_TIMEOUT + Duration::from_millis(bytes as u64 / SLOW_DISK)
}

/// Decides about a request whose records have `bytes` bytes. The open bundle has `open` requests; 0 if there is none.
pub(crate) fn bundling(bytes: usize, may_share: bool, open: usize, crowd: usize) -> Bundling {
    let fits = may_share && bytes <= SMALL;
    let joins = fits && open > 0;
    Bundling { joins, stays_open: if joins { open + 1 < full_bundle(crowd) } else { fits && crowd >= CROWD } }
}

/// Returns how many requests fill a bundle: half the crowd, so that the disk works while the other half is read.
pub(crate) fn full_bundle(crowd: usize) -> usize {
    (crowd / 2).clamp(*FULL.start(), *FULL.end())
}

/// Returns true if an open bundle lets the other tasks run once more.
pub(crate) fn bundle_waits(has_grown: bool, waited: Duration) -> bool {
    has_grown && waited < LONGEST
}

/// Returns the crowd after a commit of so many requests. It falls slowly, because the sizes of commits vary.
pub(crate) fn crowd_after(crowd: usize, requests: usize) -> usize {
    requests.max(crowd * 63 / 64)
}
