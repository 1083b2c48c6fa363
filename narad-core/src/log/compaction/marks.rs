//! The file `compaction`: how far a log is clean, and since when. A tombstone's life counts from its mark.
//!
//! If the file is missing, damaged or of another policy, every record is dirty. That only repeats work.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    disk::Disk,
    error::Result,
    format::Offset,
    log::{
        files::COMPACTION,
        replace::{read_state, write_state},
    },
    plugin::CompactionPolicy,
    units::duration,
};

/// With more marks, every other one is dropped. Its tombstones then count from the next mark, and live longer.
const MOST_MARKS: usize = 1024;
const MOST_BYTES: usize = 16 * MOST_MARKS + 1024;
/// An expired tombstone that must stay asks for the next pass after its life, but not sooner than this.
const LEAST_PAUSE: Duration = Duration::from_secs(3600);
/// Stands for "never" in the file.
const NEVER: i64 = i64::MAX;

/// Below this offset, the log was clean at this time.
#[derive(Debug, Clone, Copy)]
struct Mark {
    below: Offset,
    at_ms: i64,
}

/// The content of the file.
#[derive(Debug, Default)]
pub(super) struct Marks {
    /// Ascending by offset.
    marks: Vec<Mark>,
    pub(super) tombstone_expires_ms: Option<i64>,
}

/// The shortest life of the tombstones that a pass leaves, for each mark, and last for those that were dirty.
#[derive(Debug)]
pub(super) struct Lives(Vec<Option<Duration>>);

impl Marks {
    pub(super) fn read(disk: &dyn Disk, dir: &Path, policy: &dyn CompactionPolicy) -> Result<Self> {
        let content = read_state(disk, &dir.join(COMPACTION), MOST_BYTES)?;
        let found = content.as_deref().and_then(decode).filter(|(owner, _)| *owner == owner_of(policy));
        Ok(found.map(|(_, marks)| marks).unwrap_or_default())
    }

    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path, policy: &dyn CompactionPolicy) -> Result<()> {
        let mut content = self.tombstone_expires_ms.unwrap_or(NEVER).to_be_bytes().to_vec();
        content.extend((self.marks.len() as u64).to_be_bytes());
        for mark in &self.marks {
            content.extend(mark.below.to_i64().to_be_bytes());
            content.extend(mark.at_ms.to_be_bytes());
        }
        content.extend(owner_of(policy));
        write_state(disk, &dir.join(COMPACTION), &content)
    }

    pub(super) fn clean_below(&self) -> Offset {
        self.marks.last().map_or(Offset::ZERO, |mark| mark.below)
    }

    /// Returns true if the life of the tombstone at `offset` has ended. That of a dirty one has not begun.
    pub(super) fn has_expired(&self, offset: Offset, life: Duration, now_ms: i64) -> bool {
        self.marks.get(self.index_of(offset)).is_some_and(|mark| after(mark.at_ms, life) <= now_ms)
    }

    fn index_of(&self, offset: Offset) -> usize {
        self.marks.partition_point(|mark| mark.below <= offset)
    }

    pub(super) fn no_lives(&self) -> Lives {
        Lives(vec![None; self.marks.len() + 1])
    }

    /// Notes a tombstone that stays.
    pub(super) fn note(&self, lives: &mut Lives, offset: Offset, life: Duration) {
        if let Some(least) = lives.0.get_mut(self.index_of(offset)) {
            *least = Some(least.map_or(life, |least| least.min(life)));
        }
    }

    /// Returns the marks after a pass below `below`, which ran from `began_ms` to `now_ms`. Keeps only the marks that
    /// tombstones need, and the new one.
    pub(super) fn after_pass(&self, lives: Lives, below: Offset, (began_ms, now_ms): (i64, i64)) -> Self {
        let new = Mark { below, at_ms: now_ms };
        let mut next = Self::default();
        for (index, (mark, life)) in self.marks.iter().chain([&new]).zip(lives.0).enumerate() {
            let Some(life) = life else { continue };
            let is_held = index < self.marks.len() && after(mark.at_ms, life) <= began_ms;
            let expires_ms =
                if is_held { after(now_ms, life.max(LEAST_PAUSE)) } else { after(mark.at_ms, life) };
            next.tombstone_expires_ms =
                Some(next.tombstone_expires_ms.map_or(expires_ms, |ms| ms.min(expires_ms)));
            next.marks.push(*mark);
        }
        if next.clean_below() < below {
            next.marks.push(new);
        }
        if next.marks.len() > MOST_MARKS {
            next.marks = next.marks.into_iter().rev().step_by(2).rev().collect();
        }
        next
    }
}

fn after(ms: i64, time: Duration) -> i64 {
    ms.saturating_add(duration::millis(time))
}

fn owner_of(policy: &dyn CompactionPolicy) -> Vec<u8> {
    [&policy.revision().to_be_bytes(), policy.name().as_bytes()].concat()
}

/// Returns the policy's revision and name as [`owner_of`] does, and the marks.
fn decode(mut bytes: &[u8]) -> Option<(&[u8], Marks)> {
    let mut number = || {
        let (number, rest) = bytes.split_first_chunk()?;
        bytes = rest;
        Some(i64::from_be_bytes(*number))
    };
    let tombstone_expires_ms = Some(number()?).filter(|ms| *ms != NEVER);
    let mut marks = Vec::new();
    for _ in 0..number()? {
        marks.push(Mark { below: Offset::from_i64(number()?)?, at_ms: number()? });
    }
    Some((bytes, Marks { marks, tombstone_expires_ms }))
}

/// Returns the path of the file if it calls offsets clean that new records will get, because segments were lost.
pub(in crate::log) fn stale_marks(disk: &dyn Disk, dir: &Path, next: Offset) -> Option<PathBuf> {
    let path = dir.join(COMPACTION);
    let is_sound = read_state(disk, &path, MOST_BYTES).is_ok_and(|content| {
        content.as_deref().and_then(decode).is_some_and(|(_, marks)| marks.clean_below() <= next)
    });
    (!is_sound).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cp_24_the_marks_stay_few_and_no_tombstone_expires_early() {
        const DAY: Duration = Duration::from_secs(86_400);
        let mut marks = Marks::default();

        for pass in 1..=3000_u32 {
            let mut lives = marks.no_lives();
            (0..pass).for_each(|offset| marks.note(&mut lives, offset.into(), DAY));
            marks = marks.after_pass(lives, pass.into(), (pass.into(), pass.into()));
        }

        assert!(marks.marks.len() <= MOST_MARKS);
        assert_eq!(marks.clean_below(), 3000.into());
        for offset in 0..3000_u32 {
            assert!(!marks.has_expired(offset.into(), DAY, after(offset.into(), DAY)), "{offset}");
            assert!(marks.has_expired(offset.into(), DAY, after(3000, DAY)), "{offset}");
        }
    }
}
