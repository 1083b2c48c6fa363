//! Frees the space of unlinked files in small steps. If a file system frees much space at once, every concurrent fsync
//! waits for it.
//!
//! Works only on unlinked files. If a power loss can bring the name back, the caller makes the unlink durable first. So
//! no recovery or other engine sees a partly freed file. If something fails here, the space is freed when the file is
//! closed.

use std::{collections::VecDeque, io, path::Path, sync::Arc, time::Duration};

use super::{
    DescriptorHolder, Disk, File, FileKind, Metadata, OpenMode,
    read_throttle::{Beside, ReadThrottle},
};
use crate::sync::{Condvar, Mutex, thread};

/// Bytes freed at a time during commits. On ext4 with discard, a step of 32 MiB delays a commit by up to 7 ms. A step
/// of this size delays it no longer than another commit does.
const STEP_DURING_COMMITS: u64 = 1 << 20;
/// Bytes freed at a time while there are no commits.
const STEP_WHEN_IDLE: u64 = 4 << 20;
/// Pause after a step during commits, in which the commits have the disk to themselves.
const PAUSE: Duration = Duration::from_millis(1);
/// The maximum number of queued files. Each holds a descriptor.
const MAX_WAITING: usize = 1024;

/// Frees the space of unlinked files, one after another.
#[derive(Debug)]
pub(crate) struct Reclaimer {
    shared: Arc<Shared>,
    threaded: bool,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    read_throttle: Arc<ReadThrottle>,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Box<dyn File>>,
    /// True if the thread is running. It runs only while there is work.
    running: bool,
    ended: bool,
}

/// A file that is about to be unlinked. It is kept open so that the unlink does not free its space at once; dropping
/// this value frees it.
#[derive(Debug)]
pub(crate) struct Doomed(Option<Box<dyn File>>);

impl Doomed {
    /// Opens the file at `path` if it is large enough to matter. If it cannot be opened, it can still be unlinked.
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Self {
        let is_large = |found: Metadata| found.kind == FileKind::File && found.len > STEP_DURING_COMMITS;
        let matters = disk.metadata(path).is_ok_and(is_large);
        Self(matters.then(|| disk.open(path, OpenMode::ReadWrite).ok()).flatten())
    }
}

impl Reclaimer {
    /// Uses a thread while there is work, or does the work in the calling thread if `threaded` is false.
    pub(crate) fn new(threaded: bool, read_throttle: Arc<ReadThrottle>) -> Self {
        let shared = Shared { state: Mutex::default(), changed: Condvar::new(), read_throttle };
        Self { shared: Arc::new(shared), threaded }
    }

    /// Returns a holder that can close the descriptors of waiting files.
    pub(crate) fn holder(&self) -> Arc<dyn DescriptorHolder> {
        Arc::<Shared>::clone(&self.shared)
    }

    /// Frees the space of an unlinked file. If the name could come back after a power loss and look like a valid file,
    /// the caller must make the unlink durable first. With a thread, this normally returns at once. If too many files
    /// wait, it closes this one, which frees all its space in one step.
    pub(crate) fn reclaim(&self, doomed: Doomed) {
        let Some(file) = doomed.0 else { return };
        if !self.threaded {
            return self.shared.free(&*file);
        }
        let mut state = self.shared.state.lock();
        if state.waiting.len() >= MAX_WAITING {
            // Release the lock before the file is closed.
            drop(state);
            return;
        }
        state.waiting.push_back(file);
        if !state.running {
            let shared = Arc::clone(&self.shared);
            state.running =
                thread::Builder::new().name("narad-reclaim".into()).spawn(move || shared.run()).is_ok();
            if !state.running {
                drop(state);
                self.shared.close_unneeded();
            }
        }
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        self.shared.state.lock().ended = true;
        self.shared.changed.notify_all();
        self.shared.close_unneeded();
    }
}

impl DescriptorHolder for Shared {
    fn close_unneeded(&self) -> bool {
        let waiting = std::mem::take(&mut self.state.lock().waiting);
        !waiting.is_empty()
    }
}

impl Shared {
    fn run(&self) {
        loop {
            let file = {
                let mut state = self.state.lock();
                let Some(file) = state.waiting.pop_front() else {
                    state.running = false;
                    return;
                };
                file
            };
            self.free(&*file);
        }
    }

    fn free(&self, file: &dyn File) {
        if let Err(error) = self.shorten(file) {
            tracing::debug!(%error, "the space of an unlinked file comes back at once");
        }
    }

    fn shorten(&self, file: &dyn File) -> io::Result<()> {
        // The file may have another name, for example in a backup made of hard links.
        if !file.is_unlinked()? {
            return Ok(());
        }
        let beside = Beside::new(Arc::clone(&self.read_throttle));
        let mut left = file.len()?;
        while left > 0 {
            let is_during_commits = beside.commits();
            left = left.saturating_sub(if is_during_commits { STEP_DURING_COMMITS } else { STEP_WHEN_IDLE });
            file.set_len(left)?;
            if is_during_commits && !self.pause() {
                break;
            }
        }
        Ok(())
    }

    /// Pauses briefly. Returns true if the work should continue.
    fn pause(&self) -> bool {
        let mut state = self.state.lock();
        if !state.ended {
            self.changed.wait_for(&mut state, PAUSE);
        }
        !state.ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::{CallKind, Fault, Gate, SimDisk};

    /// Returns a disk with a file of 10 MiB, which is then unlinked, and `count` handles of it.
    fn unlinked(count: usize) -> (SimDisk, Vec<Doomed>) {
        let disk = SimDisk::new(1);
        disk.plant("/file", vec![0_u8; 10 << 20]);
        let handles = (0..count).map(|_| Doomed::open(&disk, "/file".as_ref())).collect();
        disk.remove_file("/file".as_ref()).unwrap();
        (disk, handles)
    }

    /// Returns the lengths that files were set to, in MiB.
    fn steps(disk: &SimDisk) -> Vec<u64> {
        disk.calls()
            .iter()
            .filter(|call| call.kind == CallKind::SetLen)
            .map(|call| call.bytes >> 20)
            .collect()
    }

    #[test]
    fn steps_are_small_beside_commits_and_larger_without() {
        let read_throttle = Arc::new(ReadThrottle::default());
        let reclaimer = Reclaimer::new(false, Arc::clone(&read_throttle));
        let free = || {
            let (disk, mut handles) = unlinked(1);
            reclaimer.reclaim(handles.remove(0));
            steps(&disk)
        };

        assert_eq!(free(), [6, 2, 0]);
        let _commit = read_throttle.commit();
        assert_eq!(free(), [9, 8, 7, 6, 5, 4, 3, 2, 1, 0]);
    }

    #[test]
    fn a_file_that_still_has_a_name_is_only_closed() {
        let disk = SimDisk::new(1);
        disk.plant("/file", vec![0_u8; 10 << 20]);

        Reclaimer::new(false, Arc::default()).reclaim(Doomed::open(&disk, "/file".as_ref()));

        assert_eq!((disk.count(CallKind::Open), disk.count(CallKind::SetLen), disk.open_files()), (1, 0, 0));
    }

    #[test]
    fn those_that_wait_are_bounded_and_closed_when_descriptors_are_wanted() {
        let (disk, mut handles) = unlinked(MAX_WAITING + 2);
        let gate = Gate::new();
        disk.inject(Fault::hold(CallKind::SetLen, &gate).onwards());
        let reclaimer = Reclaimer::new(true, Arc::default());
        let holder = reclaimer.holder();
        assert!(!holder.close_unneeded(), "nothing to give");
        reclaimer.reclaim(handles.remove(0));
        gate.wait_for(1);

        handles.into_iter().for_each(|doomed| reclaimer.reclaim(doomed));

        assert_eq!(disk.open_files(), MAX_WAITING + 1, "one too many goes at once");
        assert!(holder.close_unneeded());
        assert_eq!(disk.open_files(), 1);
        gate.open();
        gate.wait_for(3);
        assert_eq!(steps(&disk), [6, 2, 0], "the one under way goes on");
    }
}
