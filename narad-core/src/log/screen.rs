//! The screen: keeps undecided and withdrawn records from the readers of a log.
//!
//! The log does not know why. Its owner [holds](Log::hold_from) readers at an offset and [hides](Log::hide) ranges, and
//! does so again after each open. Every read and each pass of compaction takes a [`Sight`] first, so no reader can
//! forget the screen. A log whose owner never calls these has none.

use std::{ops::Range, sync::Arc};

use super::{Inner, Log, read::AtDamage};
use crate::{
    format::{Offset, Record, RecordParts, RecordRef},
    sync::Mutex,
};

/// The header of a marker: a record without key and payload, which only the owner of a screened log reads.
pub const MARKER_HEADER: &str = "narad-end";

/// Returns true if a record is a marker.
pub fn is_marker(record: &Record) -> bool {
    record.null_payload && are_of_marker(record.parts())
}

fn are_of_marker(parts: RecordParts<'_>) -> bool {
    parts.key.is_none()
        && parts.payload.is_none()
        && parts.headers.iter().any(|(name, _)| name == MARKER_HEADER)
}

#[derive(Debug, Default)]
pub(super) struct Screen {
    held_from: Option<Offset>,
    /// Ascending, and none touches the next.
    hidden: Arc<Vec<Range<Offset>>>,
}

/// What one read may see. Take it before the read: nothing below its end is hidden later.
#[derive(Debug, Clone)]
pub(super) struct Sight {
    pub(super) end: Offset,
    /// `None` if markers show too.
    pub(super) hidden: Option<Arc<Vec<Range<Offset>>>>,
}

impl Sight {
    /// Returns the end of the hidden range that has `offset`, if there is one.
    #[inline]
    pub(super) fn behind_hidden(&self, offset: Offset) -> Option<Offset> {
        let hidden = self.hidden.as_ref()?;
        let range = hidden.get(hidden.partition_point(|range| range.end <= offset))?;
        (range.start <= offset).then_some(range.end.min(self.end))
    }

    #[inline]
    pub(super) fn hides_marker(&self, record: &Record) -> bool {
        self.hidden.is_some() && is_marker(record)
    }

    /// Returns true if no reader gets the record that is stored as `bytes`.
    pub(super) fn hides_stored(&self, offset: Offset, bytes: &[u8]) -> bool {
        let is_marker = || RecordRef::parse(bytes).is_ok_and(|record| are_of_marker(record.parts()));
        self.hidden.is_some() && (self.behind_hidden(offset).is_some() || is_marker())
    }
}

impl Screen {
    fn stable_offset(&self, log: &Inner) -> Offset {
        let end = log.high_watermark();
        self.held_from.map_or(end, |held| held.max(log.oldest_offset()).min(end))
    }

    fn forget_below(&mut self, offset: Offset) {
        let count = self.hidden.partition_point(|range| range.end <= offset);
        if count > 0 {
            Arc::make_mut(&mut self.hidden).drain(..count);
        }
    }
}

impl Inner {
    pub(super) fn sight(&self) -> Sight {
        // The end comes first. The screen exists before the commit of the first record that it holds back.
        let end = self.high_watermark();
        let Some(screen) = self.screen.get() else { return Sight { end, hidden: None } };
        let screen = screen.lock();
        Sight { end: screen.stable_offset(self), hidden: Some(Arc::clone(&screen.hidden)) }
    }

    /// Forgets the hidden ranges below `offset`, whose records are gone for good.
    pub(super) fn forget_hidden_below(&self, offset: Offset) {
        if let Some(screen) = self.screen.get() {
            screen.lock().forget_below(offset);
        }
    }

    /// Returns true if the log may have records that no reader gets.
    pub(super) fn has_screen(&self) -> bool {
        self.screen.get().is_some()
    }

    /// Returns the first offset from `from` on that is neither hidden nor a marker, or else the stable offset. It stops
    /// at damage too.
    pub(super) fn first_shown(&self, from: Offset) -> Offset {
        let read = self.read_batch(from, 1, 1, AtDamage::Stop, &self.sight());
        read.map_or(from, |read| read.records.first().map_or(read.next, |record| record.offset))
    }

    fn screen(&self) -> &Mutex<Screen> {
        self.screen.get_or_init(Box::default)
    }
}

impl Log {
    #[inline]
    pub(super) fn sight(&self) -> Sight {
        if self.2 { Sight { end: self.high_watermark(), hidden: None } } else { self.0.sight() }
    }

    /// The offset at which reads end. It is the high watermark, unless a broker has a transaction open in the log.
    #[inline]
    pub fn stable_offset(&self) -> Offset {
        self.sight().end
    }

    /// Returns a handle whose reads show every record below the high watermark.
    #[doc(hidden)]
    pub fn unscreened(&self) -> Self {
        Self(Arc::clone(&self.0), self.1.clone(), true)
    }

    /// Returns false for a handle from [`unscreened`](Self::unscreened).
    #[doc(hidden)]
    pub fn is_screened(&self) -> bool {
        !self.2
    }

    /// Makes reads end at `offset`, or with `None` at the high watermark. Wakes the readers if they get further.
    #[doc(hidden)]
    pub fn hold_from(&self, offset: Option<Offset>) {
        let mut screen = self.0.screen().lock();
        let before = screen.stable_offset(&self.0);
        screen.held_from = offset;
        let has_advanced = screen.stable_offset(&self.0) > before;
        drop(screen);
        if has_advanced {
            self.wake();
        }
    }

    /// Keeps readers from all records that are committed from now on, until [`hold_from`](Self::hold_from).
    #[doc(hidden)]
    pub fn hold_new_records(&self) {
        // Under the lock, no reader has seen a later end.
        let mut screen = self.0.screen().lock();
        screen.held_from.get_or_insert(self.high_watermark());
    }

    /// Makes reads report these offsets as removed, and compaction remove them. No reader may have reached them.
    #[doc(hidden)]
    pub fn hide(&self, ranges: &[Range<Offset>]) {
        let mut screen = self.0.screen().lock();
        let Some(first) = ranges.iter().map(|range| range.start).min() else { return };
        let hidden = Arc::make_mut(&mut screen.hidden);
        let mut later = hidden.split_off(hidden.partition_point(|range| range.end < first));
        later.extend_from_slice(ranges);
        later.sort_by_key(|range| range.start);
        for range in later {
            match hidden.last_mut().filter(|last| last.end >= range.start) {
                Some(last) => last.end = last.end.max(range.end),
                None => hidden.push(range),
            }
        }
    }

    /// Returns the hidden ranges that may still have records, ascending.
    #[doc(hidden)]
    pub fn hidden(&self) -> Arc<Vec<Range<Offset>>> {
        self.0.forget_hidden_below(self.oldest_offset());
        self.0.sight().hidden.unwrap_or_default()
    }
}
