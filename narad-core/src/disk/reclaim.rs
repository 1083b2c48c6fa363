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
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    /// An unlinked test file that records each length it is set to.
    #[derive(Debug)]
    struct Nameless {
        lens: Mutex<Vec<u64>>,
        /// Receives those lengths when the file is closed.
        closed: std::sync::mpsc::Sender<Vec<u64>>,
        is_named: bool,
        /// While this is true, a step does not end.
        hangs: Arc<AtomicBool>,
    }

    impl Drop for Nameless {
        fn drop(&mut self) {
            _ = self.closed.send(std::mem::take(&mut self.lens.lock()));
        }
    }

    impl File for Nameless {
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            while self.hangs.load(Relaxed) {
                thread::yield_now();
            }
            self.lens.lock().push(len);
            Ok(())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(self.lens.lock().last().copied().unwrap_or(10 << 20))
        }

        fn is_unlinked(&self) -> io::Result<bool> {
            Ok(!self.is_named)
        }
    }

    fn nameless(closed: &std::sync::mpsc::Sender<Vec<u64>>) -> Box<Nameless> {
        let closed = closed.clone();
        Box::new(Nameless { lens: Mutex::default(), closed, is_named: false, hangs: Arc::default() })
    }

    const SOON: Duration = Duration::from_secs(60);

    #[test]
    fn steps_are_small_beside_commits_and_larger_without() {
        let (closed, files) = std::sync::mpsc::channel();
        let read_throttle = Arc::new(ReadThrottle::default());
        let reclaimer = Reclaimer::new(true, Arc::clone(&read_throttle));
        reclaimer.reclaim(Doomed(Some(nameless(&closed))));
        assert_eq!(files.recv_timeout(SOON).unwrap(), [6 << 20, 2 << 20, 0]);
        let commit = read_throttle.commit();
        reclaimer.reclaim(Doomed(Some(nameless(&closed))));
        assert_eq!(
            files.recv_timeout(SOON).unwrap(),
            (0..10).rev().map(|mib| mib << 20).collect::<Vec<u64>>()
        );
        drop(commit);
    }

    #[test]
    fn a_file_that_still_has_a_name_is_only_closed() {
        let (closed, files) = std::sync::mpsc::channel();
        let reclaimer = Reclaimer::new(true, Arc::default());
        let mut named = nameless(&closed);
        named.is_named = true;
        reclaimer.reclaim(Doomed(Some(named)));
        assert_eq!(files.recv_timeout(SOON).unwrap(), [0; 0]);
    }

    #[test]
    fn those_that_wait_are_bounded_and_closed_when_descriptors_are_wanted() {
        let (closed, files) = std::sync::mpsc::channel();
        let reclaimer = Reclaimer::new(true, Arc::default());
        let holder = reclaimer.holder();
        assert!(!holder.close_unneeded(), "nothing to give");
        let (first, ended) = std::sync::mpsc::channel();
        let slow = nameless(&first);
        let hangs = Arc::clone(&slow.hangs);
        hangs.store(true, Relaxed);
        reclaimer.reclaim(Doomed(Some(slow)));
        while !reclaimer.shared.state.lock().waiting.is_empty() {
            thread::yield_now();
        }
        for _ in 0..MAX_WAITING {
            reclaimer.reclaim(Doomed(Some(nameless(&closed))));
        }
        assert!(files.try_recv().is_err(), "all of them wait");
        reclaimer.reclaim(Doomed(Some(nameless(&closed))));
        assert_eq!(files.try_recv().unwrap(), [0; 0], "one too many goes at once");
        assert!(holder.close_unneeded());
        assert_eq!(files.try_iter().count(), MAX_WAITING);
        hangs.store(false, Relaxed);
        assert_eq!(ended.recv_timeout(SOON).unwrap().last(), Some(&0), "the one under way goes on");
    }
}
