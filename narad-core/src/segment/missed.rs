//! Remembers the large frames that the cache has missed at a record after their first one.
//!
//! Entries need no removal after a cut or a close: the frames of a [`CacheId`] never change, and none is used twice.

use std::collections::{BTreeMap, VecDeque};

use super::{CacheId, DecodedFrame, marks::Marks};
use crate::format::Offset;

/// The most frames that are remembered. Each takes less than 1 KiB.
const MOST: usize = 4096;

/// A log, and the first offset of one of its frames.
type Key = (CacheId, Offset);

#[derive(Debug, Default)]
pub(super) struct Missed {
    frames: BTreeMap<Key, Frame>,
    /// The latest miss comes first.
    order: VecDeque<Key>,
}

#[derive(Debug)]
struct Frame {
    end: Offset,
    marks: Option<Marks>,
}

impl Missed {
    /// Finds the frame with `offset` after its first record. Returns how many others were missed since, and its marks.
    pub(super) fn find(&self, id: CacheId, offset: Offset) -> Option<(usize, Option<&Marks>)> {
        let nearest = self.frames.range((id, Offset::ZERO)..(id, offset)).next_back();
        let (key, frame) = nearest.filter(|(_, frame)| offset < frame.end)?;
        Some((self.order.iter().position(|other| other == key)?, frame.marks.as_ref()))
    }

    /// Notes another miss of a known frame. Returns how many others were missed since its last one.
    pub(super) fn repeat(&mut self, id: CacheId, offset: Offset) -> Option<usize> {
        let (others, _) = self.find(id, offset)?;
        let key = self.order.remove(others)?;
        self.order.push_front(key);
        Some(others)
    }

    /// Notes the first miss of a frame.
    pub(super) fn add(&mut self, id: CacheId, frame: &DecodedFrame, marks: Option<Marks>) {
        let key = (id, frame.base());
        if self.frames.insert(key, Frame { end: frame.end(), marks }).is_none() {
            self.order.push_front(key);
        }
        if let Some(oldest) = self.order.remove(MOST) {
            self.frames.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::FrameCache;

    #[test]
    fn rd_04_the_frame_that_was_missed_longest_ago_is_forgotten() {
        let (cache, mut missed) = (FrameCache::new(0), Missed::default());
        let frame = DecodedFrame::new(Offset::ZERO, 2, vec![0; 8].into()).unwrap();
        let ids: Vec<_> = (0..=MOST).map(|_| cache.new_id()).collect();
        for &id in &ids {
            (0..2).for_each(|_| missed.add(id, &frame, None));
            missed.repeat(ids[0], 1u32.into());
        }
        let others = |id, offset: u32| missed.find(id, offset.into()).map(|(others, _)| others);
        assert_eq!([0, 1, 2].map(|log| others(ids[log], 1)), [Some(0), None, Some(MOST - 1)]);
        assert_eq!([0, 2].map(|offset| others(ids[0], offset)), [None; 2]);
        assert_eq!(missed.frames.len(), MOST);
    }
}
