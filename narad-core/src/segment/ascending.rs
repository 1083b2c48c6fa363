//! After damage, selects the frames that belong to a segment: the best-scoring series with ascending offsets.

use std::{collections::BTreeMap, ops::Range};

use crate::format::Offset;

/// The bonus score of a frame that continues the previous frame.
pub(super) const CONTINUES: u64 = 40;

/// A frame that may belong to a series.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) offsets: Range<Offset>,
    /// The score: how strong the evidence is that the frame belongs to the file.
    pub(super) worth: u64,
    /// True if it continues the previous frame: neither a byte nor an offset lies between them.
    pub(super) continues: bool,
}

/// Returns the indices of the highest-scoring series of frames whose offsets ascend, starting at or above `from`. A
/// frame that continues the previous one of the series scores [`CONTINUES`] more.
///
/// `frames` are in file order. Ties favour the later series, and the one that skips fewer offsets.
pub(super) fn best_ascending(frames: &[Candidate], from: Offset) -> Vec<usize> {
    let mut next = vec![None; frames.len()];
    // The best series found so far, by their first offset. A higher first offset means a lower score.
    let mut series = BTreeMap::<Offset, (u64, usize)>::new();
    let best_from = |series: &BTreeMap<Offset, (u64, usize)>, offset: Offset| {
        series.range(offset..).next().map(|(_, &found)| found)
    };
    // The series that starts with the next frame, if that frame continues the current one.
    let mut continued = None;
    for ((index, frame), next) in frames.iter().enumerate().zip(&mut next).rev() {
        let follows = best_from(&series, frame.offsets.end).max(continued);
        *next = follows.map(|(_, index)| index);
        let worth = follows.map_or(0, |(rest, _)| rest) + frame.worth;
        continued = frame.continues.then_some((worth + CONTINUES, index));
        let start = frame.offsets.start;
        if best_from(&series, start).is_some_and(|(other, _)| other >= worth) {
            continue;
        }
        while let Some((&lesser, _)) =
            series.range(..start).next_back().filter(|(_, (other, _))| *other < worth)
        {
            series.remove(&lesser);
        }
        series.insert(start, (worth, index));
    }
    let mut found = Vec::new();
    let mut at = best_from(&series, from).max(continued).map(|(_, index)| index);
    while let Some(index) = at {
        found.push(index);
        at = next.get(index).copied().flatten();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(frames: &[(u32, u32)], from: u32) -> Vec<usize> {
        let mut last = from;
        let candidate = |&(base, end)| {
            let continues = std::mem::replace(&mut last, end) == base;
            Candidate { offsets: Offset::from(base)..Offset::from(end), worth: 2, continues }
        };
        best_ascending(&frames.iter().map(candidate).collect::<Vec<_>>(), Offset::from(from))
    }

    #[test]
    fn rc_04_frames_that_follow_one_another_all_belong() {
        assert_eq!(found(&[(5, 6), (6, 9), (9, 10)], 5), [0, 1, 2]);
        assert_eq!(found(&[(5, 6), (8, 9)], 2), [0, 1], "with a gap in between");
        assert_eq!(found(&[], 5), [0; 0]);
    }

    #[test]
    fn rc_04_one_frame_with_wrong_offsets_costs_no_other() {
        let too_high = [(5, 6), (90, 91), (7, 8), (8, 9)];
        let too_low = [(5, 6), (2, 3), (7, 8)];
        let too_many = [(5, 6), (6, 60), (7, 8), (8, 9)];

        assert_eq!(found(&too_high, 5), [0, 2, 3]);
        assert_eq!(found(&too_low, 5), [0, 2]);
        assert_eq!(found(&too_many, 5), [0, 2, 3]);
    }

    #[test]
    fn rc_04_what_lies_below_the_first_offset_does_not_belong() {
        assert_eq!(found(&[(0, 1), (1, 2), (7, 8)], 5), [2]);
    }
}
