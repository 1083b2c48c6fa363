//! Keeps the [`Producers`] of a partition equal to what its log says.
//!
//! Four rules make that hold:
//!
//! 1. The producers belong to one opening of the log. After another opening they are loaded again, from the summary and
//!    the marks behind it. So a commit with an unknown outcome counts exactly if the log has it.
//! 2. Only the partition's line commits marks. Outside its commits, the log can grow without being read.
//! 3. The summary exists before the first mark does. So other partitions need no upkeep.
//! 4. The summary names its topic. In a copy of the partition under another name or id, the marks so far do not count.

use std::ops::Range;

use narad_core::{Error, format::Offset, log::Log, runtime::Runtime};

use super::{
    mark::Mark,
    producers::{KEPT_MS, Producers, Request, Verdict},
    summary::{self, Found, Summary},
};
use crate::shard::anchor::{Anchor, is_gone};

/// A partition without a summary has no marks, unless the file was lost. So many of its newest segments are checked.
const CHECKED_SEGMENTS: usize = 2;

/// An open log, and what its files do not say.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) runtime: Runtime,
    pub(super) log: Log,
    /// The records before this offset were lost, and their loss was accepted.
    pub(super) start: Offset,
}

/// The number of a log's segments, and its oldest offset. It changes with each roll.
pub(super) type Shape = (usize, Offset);

#[derive(Debug, Default)]
pub(in crate::shard) struct Sequences {
    loaded: Option<Box<Loaded>>,
    /// True if the partition is known to have no summary.
    is_unused: bool,
    /// True from [`begin`](Self::begin) to [`end`](Self::end).
    is_committing: bool,
    /// The shape of the log when its sealed segments were last summed up.
    pub(super) summed_up_at: Shape,
}

#[derive(Debug)]
struct Loaded {
    log: Log,
    producers: Producers,
    /// `producers` has all marks below this offset.
    through: Offset,
    /// The summary has all marks below this offset.
    saved: Offset,
    /// See [`Summary::inherited`].
    inherited: Offset,
}

/// The calls that do no I/O.
impl Sequences {
    /// Returns the log that the producers belong to, while it is open.
    pub(super) fn log(&self) -> Option<&Log> {
        self.loaded.as_ref().map(|loaded| &loaded.log).filter(|log| !log.is_closed())
    }

    pub(super) fn is_unused(&self) -> bool {
        self.is_unused
    }

    /// Returns true if records were deleted that the summary does not cover. Only the memory has their marks.
    pub(super) fn lacks_deleted(&self) -> bool {
        self.loaded.as_ref().is_some_and(|loaded| loaded.saved < loaded.log.oldest_offset())
    }

    /// Frees the memory of producers whose log is closed.
    pub(super) fn release(&mut self) {
        self.loaded.take_if(|loaded| loaded.log.is_closed());
    }

    /// Plans a commit: see [`Producers::plan`]. `None` if the producers must be [loaded](Self::load) first.
    ///
    /// # Errors
    /// `Poisoned`: the log may have the batches of a failed commit, and only its next opening shows that.
    pub(super) fn begin(&mut self, requests: &[Request], now_ms: i64) -> Option<Result<Vec<Verdict>, Error>> {
        let loaded = self.loaded.as_mut().filter(|loaded| !loaded.log.is_closed())?;
        if loaded.log.is_poisoned()
            && let Some(error) = loaded.log.stats().poisoned
        {
            return Some(Err(error));
        }
        loaded.through = loaded.log.high_watermark();
        loaded.producers.expire(now_ms);
        self.is_committing = true;
        Some(Ok(loaded.producers.plan(requests)))
    }

    /// Ends the commit. `stored` has its batches and their first offsets, and is empty if it has failed.
    pub(super) fn end(&mut self, stored: &[(Mark, Offset)], now_ms: i64) {
        self.is_committing = false;
        let Some(loaded) = &mut self.loaded else { return };
        // A summary that was written meanwhile has read the marks from the log.
        let is_new =
            |(mark, offset): &&(Mark, Offset)| offset.saturating_add(mark.count.into()) > loaded.through;
        for &(mark, offset) in stored.iter().filter(is_new) {
            loaded.producers.note(mark, offset, now_ms);
        }
    }
}

/// The calls that block.
impl Sequences {
    /// Loads the producers, unless they are. Creates the summary if there is none.
    pub(super) fn load(&mut self, place: &Place) -> Result<(), Error> {
        if self.log().is_none() {
            self.is_unused = false;
            self.loaded = Some(Box::new(Loaded::read(place)?));
        }
        Ok(())
    }

    /// Makes the summary cover the marks below `end`. Removes it once all producers are forgotten.
    pub(super) fn sum_up(&mut self, place: &Place, end: Offset) -> Result<(), Error> {
        let disk = &**place.runtime.disk();
        if self.loaded.is_none() && !self.is_unused {
            self.is_unused = !summary::exists(disk, &place.log)?;
        }
        if self.is_unused {
            return Ok(());
        }
        self.load(place)?;
        let Some(loaded) = self.loaded.as_mut().filter(|loaded| loaded.saved < end) else { return Ok(()) };
        if self.is_committing {
            loaded.scan()?;
        } else {
            loaded.through = loaded.log.high_watermark();
        }
        loaded.producers.expire(place.runtime.clock().unix_ms());
        let has_inherited = loaded.inherited > loaded.log.oldest_offset();
        if self.is_committing || has_inherited || !loaded.producers.is_empty() {
            return loaded.save(&place.runtime);
        }
        let removed = summary::remove(disk, &loaded.log);
        self.loaded = None;
        self.is_unused = removed.is_ok();
        removed
    }
}

impl Loaded {
    fn read(Place { runtime, log, start }: &Place) -> Result<Self, Error> {
        let found = summary::read(&**runtime.disk(), log)?;
        let is_copy = matches!(&found, Found::Summary(Summary { topic: Some(topic), .. }) if *topic != summary::topic_of(log));
        let inherited = match &found {
            _ if is_copy => log.high_watermark(),
            Found::Summary(summary) => summary.inherited.min(log.high_watermark()),
            Found::Missing | Found::Unusable => Offset::ZERO,
        };
        let from = |through: Offset| {
            let through = through.max(inherited);
            Self { log: log.clone(), producers: Producers::default(), through, saved: through, inherited }
        };
        let needs_whole_day = match found {
            _ if is_copy => false,
            Found::Summary(Summary { anchor, producers, topic, .. }) if is_true(anchor, log, *start)? => {
                let mut loaded = Self { producers: Producers::from_list(producers), ..from(anchor.end) };
                loaded.scan()?;
                return if topic.is_some() { Ok(loaded) } else { loaded.save(runtime).map(|()| loaded) };
            }
            Found::Summary(_) | Found::Unusable => true,
            Found::Missing => false,
        };
        let day = log.offset_at(runtime.clock().unix_ms().saturating_sub(KEPT_MS))?.offset;
        let newest = log.segments().iter().rev().take(CHECKED_SEGMENTS).map(|segment| segment.start).min();
        let newest = newest.filter(|_| !needs_whole_day).map_or(day, |newest| newest.max(day));
        let mut loaded = from(newest);
        loaded.scan()?;
        if needs_whole_day || !loaded.producers.is_empty() {
            tracing::warn!(log = %log.identity(), "the summary of the producers is missing or does not fit the log; it is built again");
            if newest > day {
                loaded = from(day);
                loaded.scan()?;
            }
        }
        loaded.save(runtime).map(|()| loaded)
    }

    /// Notes the marks from `through` to the high watermark.
    fn scan(&mut self) -> Result<(), Error> {
        let mut hole = false;
        let mut records = self.log.records(self.through);
        let outcome = records.by_ref().try_for_each(|record| {
            let record = match record {
                Err(error) if is_gone(&error) => return Ok(()),
                record => record?,
            };
            hole |= record.offset > self.through;
            self.through = record.offset.saturating_add(1);
            if let Some(mark) = Mark::find(&record.headers)
                && let Some(offsets) = offsets_of(mark, self.through)
            {
                if std::mem::take(&mut hole) {
                    self.producers.note_hole();
                }
                self.producers.note(mark, offsets.start, record.committed_at_ms);
            }
            Ok(())
        });
        if hole || records.offset() > self.through {
            self.producers.note_hole();
        }
        outcome.map(|()| self.through = self.through.max(records.offset()))
    }

    fn save(&mut self, runtime: &Runtime) -> Result<(), Error> {
        let anchor = Anchor::at(&self.log, self.through)?;
        let topic = Some(summary::topic_of(&self.log));
        let summary = Summary { anchor, producers: self.producers.list(), topic, inherited: self.inherited };
        summary::write(&**runtime.disk(), &self.log, &summary)?;
        self.saved = self.through;
        Ok(())
    }
}

/// Returns false if the log has lost batches that a summary with this anchor may name.
fn is_true(anchor: Anchor, log: &Log, start: Offset) -> Result<bool, Error> {
    // A summary at `start` itself may be from after the loss, but then it is empty and cheap to build again.
    Ok((start == Offset::ZERO || anchor.end > start) && anchor.holds(log)?)
}

/// Returns the offsets of a batch that ends at `end`.
fn offsets_of(mark: Mark, end: Offset) -> Option<Range<Offset>> {
    Some(Offset::new(end.get().checked_sub(mark.count.into())?)?..end)
}
