//! Decides which jobs may take a worker. Each group of jobs has a limited share of them, so that one slow disk, topic
//! or segment cannot take all.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use crate::{format::Offset, segment::CacheId};

/// Work that may have to read a whole segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Scan {
    /// Opening a log.
    Open,
    /// A search by time in this log.
    ByTime(CacheId),
    /// A read in the sealed segment of this log that begins at this offset.
    Sealed(CacheId, Offset),
}

/// Says which groups a job belongs to.
pub(super) struct Label {
    pub(super) name: Arc<str>,
    pub(super) scan: Option<Scan>,
}

impl Label {
    /// Returns the groups in the order in which a job enters them. It keeps its places while it waits for the next,
    /// so the narrowest group comes first.
    fn groups(&self) -> impl Iterator<Item = Group> + use<> {
        let name = || Arc::clone(&self.name);
        let groups = match self.scan {
            None => [Some(Group::Named(name())), None, None, None],
            Some(Scan::Open) => [Some(Group::Named(name())), Some(Group::Scans), None, None],
            Some(scan) => {
                [Group::Segment(scan), Group::ScansOf(name()), Group::Named(name()), Group::Scans].map(Some)
            }
        };
        groups.into_iter().flatten()
    }
}

#[derive(PartialEq, Eq, Hash)]
enum Group {
    Segment(Scan),
    ScansOf(Arc<str>),
    Named(Arc<str>),
    Scans,
}

impl Group {
    fn share_of(&self, workers: usize) -> usize {
        match self {
            // A second scan would only wait for the lock of the segment's index.
            Self::Segment(_) => 1,
            Self::ScansOf(_) => (workers / 3).max(1),
            Self::Named(_) => workers.div_ceil(2),
            Self::Scans => (workers - workers.div_ceil(4)).max(1),
        }
    }
}

pub(super) struct Job {
    pub(super) label: Label,
    pub(super) work: Box<dyn FnOnce() + Send>,
}

#[derive(Default)]
struct Places {
    taken: usize,
    /// The jobs, each with the number of groups that it has entered before this one.
    waiting: VecDeque<(Job, usize)>,
}

pub(super) struct Shares {
    workers: usize,
    places: HashMap<Group, Places>,
    ready: VecDeque<Job>,
}

impl Shares {
    pub(super) fn of(workers: usize) -> Self {
        Self { workers, places: HashMap::new(), ready: VecDeque::new() }
    }

    /// Queues a job. Returns true if it is ready at once.
    pub(super) fn add(&mut self, job: Job) -> bool {
        self.enter(job, 0)
    }

    /// Takes the job that has been ready for longest.
    pub(super) fn take(&mut self) -> Option<Job> {
        self.ready.pop_front()
    }

    /// Returns how many jobs wait only for a worker.
    pub(super) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Passes on the places of a job that has ended. Returns how many jobs became ready.
    pub(super) fn finish(&mut self, label: &Label) -> usize {
        let mut ready = 0;
        for group in label.groups() {
            let Some(places) = self.places.get_mut(&group) else { continue };
            match places.waiting.pop_front() {
                Some((job, entered)) => ready += usize::from(self.enter(job, entered + 1)),
                None if places.taken > 1 => places.taken -= 1,
                None => _ = self.places.remove(&group),
            }
        }
        ready
    }

    /// Takes a job as far through its remaining groups as they have room. Returns true if it is ready.
    fn enter(&mut self, job: Job, entered: usize) -> bool {
        for (entered, group) in job.label.groups().enumerate().skip(entered) {
            let share = group.share_of(self.workers);
            let places = self.places.entry(group).or_default();
            if places.taken >= share {
                places.waiting.push_back((job, entered));
                return false;
            }
            places.taken += 1;
        }
        self.ready.push_back(job);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::FrameCache;

    #[test]
    fn each_group_has_its_share_and_every_job_gets_its_turn() {
        let (mut shares, log) = (Shares::of(8), FrameCache::new(0).new_id());
        let mut ready_of = |name: &str, segments: &[Option<u64>]| {
            let label = |segment: Option<u64>| Label {
                name: name.into(),
                scan: segment.map(|base| Scan::Sealed(log, Offset::new(base).unwrap())),
            };
            segments
                .iter()
                .filter(|&&segment| shares.add(Job { label: label(segment), work: Box::new(|| {}) }))
                .count()
        };

        assert_eq!(ready_of("a", &[Some(1); 3]), 1, "one segment");
        assert_eq!(ready_of("a", &[2, 3, 4].map(Some)), 1, "the scans of a topic");
        assert_eq!(ready_of("a", &[None; 3]), 2, "all work of a topic");
        assert_eq!(ready_of("b", &[5, 6, 7].map(Some)), 2);
        assert_eq!(ready_of("c", &[8, 9].map(Some)), 2);
        assert_eq!(ready_of("d", &[10, 11, 12].map(Some)), 0, "all scans");
        assert_eq!(ready_of("d", &[None; 3]), 2);

        let mut later = 0;
        while let Some(job) = shares.take() {
            later += shares.finish(&job.label);
        }
        assert_eq!((later, shares.places.len()), (10, 0));
    }
}
