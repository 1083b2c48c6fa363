//! Recovers a partition's consumer position from its files: the larger of the two frontiers, and the offsets settled
//! above it.
//!
//! Only reads. Invalid files are ignored: that can cause duplicates, but never a skipped record.

use std::path::Path;

use super::ConsumerPosition;
use crate::{
    Result,
    disk::Disk,
    format::{AHEAD_SLOT_LEN, AheadSlots, Offset, POSITION_LEN, UNCHECKED_LEN, decode_consumer_offset},
    store::{
        files::{Content, read},
        layout::PartitionPaths,
    },
};

/// The state recovered from the files.
pub(in crate::store) struct Recovered {
    pub(in crate::store) position: ConsumerPosition,
    /// The highest offset that any file or slot calls settled.
    pub(super) furthest: Option<Offset>,
    /// True if one of them had invalid content; that was logged.
    pub(super) passed_over: bool,
}

/// Returns the position according to the files.
///
/// # Errors
/// `Io` when a file cannot be read. It is not treated as empty, because that would deliver everything again.
pub(super) fn recover(disk: &dyn Disk, paths: &PartitionPaths) -> Result<Recovered> {
    let mut passed_over = false;
    let mut pass_over = |path: &Path, why: &str| {
        tracing::warn!(file = %path.display(), "{why}; passed over");
        passed_over = true;
    };
    let path = paths.consumer_offset();
    let mut is_unchecked = false;
    // One byte longer than a valid file, so that a longer file is noticed.
    let mut levelled = match read(disk, &path, POSITION_LEN + 1)? {
        Content::Bytes(bytes) => {
            is_unchecked = bytes.len() == UNCHECKED_LEN;
            let decoded = decode_consumer_offset(&bytes);
            if decoded.is_none() && !bytes.is_empty() {
                pass_over(&path, "no frontier in it");
            }
            decoded.flatten()
        }
        Content::NoFile => {
            pass_over(&path, "not a regular file");
            None
        }
        Content::Missing => None,
    };
    let path = paths.consumer_ahead();
    let slots = match read(disk, &path, 2 * AHEAD_SLOT_LEN)? {
        Content::Bytes(bytes) => {
            let slots = AheadSlots::decode(&bytes);
            if slots.newest().is_none() && !bytes.is_empty() {
                pass_over(&path, "no valid record in it");
            }
            Some(slots)
        }
        Content::NoFile => {
            pass_over(&path, "not a regular file");
            None
        }
        Content::Missing => None,
    };
    let newest = slots.as_ref().and_then(AheadSlots::newest).map(|(_, record)| record);
    // `consumer.ahead` is written first, so a file without a checksum that says more may be damaged.
    if is_unchecked && newest.is_some_and(|record| record.frontier < levelled) {
        pass_over(&paths.consumer_offset(), "it has no checksum, and says more than consumer.ahead");
        levelled = None;
    }
    let frontier = levelled.max(newest.and_then(|record| record.frontier));
    let acked = newest.map_or_else(Vec::new, |record| above(&record.acked, frontier));
    Ok(Recovered {
        position: ConsumerPosition { frontier, acked },
        furthest: levelled.max(slots.as_ref().and_then(AheadSlots::furthest)),
        passed_over,
    })
}

/// The corrections that moved a position into the bounds of its log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Fitted {
    /// True if the position said that records beyond the log's end are settled.
    pub(super) beyond: bool,
    /// Records below the log's start that were not settled.
    pub(super) lost: u64,
}

/// Moves the position past everything before the log's `start`. The loss of those records was accepted: they count
/// neither as lost to retention nor as settled.
pub(super) fn skip_to(position: &mut ConsumerPosition, start: Offset) {
    let last = start.previous();
    if position.frontier < last {
        position.frontier = last;
        position.acked = above(&position.acked, last);
    }
}

/// Clamps a position to its log: everything below `start` counts as settled, and nothing at or above `end` does.
pub(super) fn fit(position: &mut ConsumerPosition, start: Offset, end: Offset) -> Fitted {
    let lowest = start.previous();
    let highest = end.previous();
    let acked = position.acked.len();
    position.acked.retain(|&offset| offset < end);
    let mut fitted = Fitted { beyond: position.acked.len() < acked, lost: 0 };
    if position.frontier > highest {
        (position.frontier, fitted.beyond) = (highest, true);
    } else if position.frontier < lowest {
        let first = position.frontier.map_or(Offset::ZERO, |frontier| frontier.saturating_add(1));
        let settled = position.acked.iter().filter(|&&offset| offset < start).count();
        fitted.lost = start.since(first).saturating_sub(settled as u64);
        position.frontier = lowest;
    }
    position.acked = above(&position.acked, position.frontier);
    fitted
}

fn above(acked: &[Offset], frontier: Option<Offset>) -> Vec<Offset> {
    acked.iter().copied().filter(|&offset| Some(offset) > frontier).collect()
}
