//! Throttles long reads while commits are running. Without this, a recovery that reads a cold file at full speed delays
//! every concurrent fsync by milliseconds, behind the system's read-ahead.
//!
//! While there are no commits, a long read runs at full speed. Uses no clock. A wait here is bounded, and correctness
//! never depends on it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use super::{Access, File};
use crate::sync::{Condvar, Mutex};

/// Bytes read at a time during fast commits. A commit waits for at most one read.
const STEP: usize = 32 << 10;
/// Bytes read at a time after a wait of [`SLOW_COMMIT`]. With small steps, such waits would leave a few MB a second.
const LARGE_STEP: usize = 256 << 10;
const SLOW_COMMIT: Duration = Duration::from_millis(1);
/// The longest wait for a commit, so that a hung commit does not hang a recovery.
const LONGEST_WAIT: Duration = Duration::from_millis(5);

/// Tells long reads when commits are running.
#[derive(Debug, Default)]
pub(crate) struct ReadThrottle {
    committing: AtomicUsize,
    committed: AtomicU64,
    /// Long reads that wait for a commit to end.
    waiting: AtomicUsize,
    lock: Mutex<()>,
    ended: Condvar,
}

impl ReadThrottle {
    /// Marks a commit as running until the returned value is dropped.
    pub(crate) fn commit(&self) -> CommitGuard<'_> {
        self.committing.fetch_add(1, Relaxed);
        CommitGuard(self)
    }

    /// Waits for a running commit to end, if there is one. Returns how many bytes to read then.
    fn give_way(&self) -> usize {
        if self.committing.load(Relaxed) == 0 {
            return STEP;
        }
        self.waiting.fetch_add(1, Relaxed);
        let mut held = self.lock.lock();
        let mut outlasts =
            |limit| self.committing.load(Relaxed) > 0 && self.ended.wait_for(&mut held, limit).timed_out();
        let is_slow = outlasts(SLOW_COMMIT);
        if is_slow {
            outlasts(LONGEST_WAIT.saturating_sub(SLOW_COMMIT));
        }
        drop(held);
        self.waiting.fetch_sub(1, Relaxed);
        if is_slow { LARGE_STEP } else { STEP }
    }
}

#[derive(Debug)]
pub(crate) struct CommitGuard<'a>(&'a ReadThrottle);

impl Drop for CommitGuard<'_> {
    fn drop(&mut self) {
        self.0.committing.fetch_sub(1, Relaxed);
        self.0.committed.fetch_add(1, Relaxed);
        if self.0.waiting.load(Relaxed) > 0 {
            drop(self.0.lock.lock());
            self.0.ended.notify_all();
        }
    }
}

/// Tells a task that works in steps whether commits are running at the same time.
#[derive(Debug)]
pub(super) struct Beside {
    read_throttle: Arc<ReadThrottle>,
    /// The number of finished commits at the last step.
    seen: AtomicU64,
}

impl Beside {
    pub(super) fn new(read_throttle: Arc<ReadThrottle>) -> Self {
        let seen = AtomicU64::new(read_throttle.committed.load(Relaxed));
        Self { read_throttle, seen }
    }

    /// Returns true if a commit is running, or has finished since the last step.
    pub(super) fn commits(&self) -> bool {
        let committed = self.read_throttle.committed.load(Relaxed);
        self.seen.swap(committed, Relaxed) != committed || self.read_throttle.committing.load(Relaxed) > 0
    }

    /// Waits for a running commit to end, if there is one.
    pub(super) fn give_way(&self) {
        self.read_throttle.give_way();
    }
}

/// A file whose reads give way to commits.
#[derive(Debug)]
pub(crate) struct ThrottledFile {
    file: Arc<dyn File>,
    beside: Beside,
    /// True if the system was told not to read ahead.
    reads_little: AtomicBool,
}

impl ThrottledFile {
    pub(crate) fn new(file: Arc<dyn File>, read_throttle: Arc<ReadThrottle>) -> Self {
        Self { file, beside: Beside::new(read_throttle), reads_little: AtomicBool::new(false) }
    }

    fn read_ahead(&self, wanted: bool) {
        if self.reads_little.swap(!wanted, Relaxed) == wanted {
            self.file.advise(if wanted { Access::Sequential } else { Access::Random });
        }
    }
}

impl Drop for ThrottledFile {
    fn drop(&mut self) {
        self.read_ahead(true);
    }
}

impl File for ThrottledFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let gently = self.beside.commits();
        self.read_ahead(!gently);
        if !gently {
            return self.file.read_at(buf, offset);
        }
        let step = buf.len().min(self.beside.read_throttle.give_way());
        self.file.read_at(buf.get_mut(..step).unwrap_or_default(), offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.file.write_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test file that records the length of each read and the advice it receives.
    #[derive(Debug, Default)]
    struct Noting {
        reads: Mutex<Vec<usize>>,
        advice: Mutex<Vec<Access>>,
    }

    impl File for Noting {
        fn read_at(&self, buf: &mut [u8], _: u64) -> io::Result<usize> {
            self.reads.lock().push(buf.len());
            Ok(buf.len())
        }

        fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(u64::MAX)
        }

        fn advise(&self, access: Access) {
            self.advice.lock().push(access);
        }
    }

    #[test]
    fn a_long_read_takes_small_steps_beside_commits_and_large_ones_without() {
        let (noting, read_throttle) = (Arc::new(Noting::default()), Arc::new(ReadThrottle::default()));
        let file = ThrottledFile::new(Arc::<Noting>::clone(&noting), Arc::clone(&read_throttle));
        let mut buf = vec![0; 1 << 20];
        let mut read = || file.read_at(&mut buf, 0).unwrap();
        assert_eq!(read(), 1 << 20);
        let commit = read_throttle.commit();
        assert_eq!(read(), LARGE_STEP, "the commit is slow, and the wait for it has a limit");
        drop(commit);
        assert_eq!(read(), STEP, "a commit has ended since the last read");
        assert_eq!(read(), 1 << 20);
        assert_eq!(*noting.advice.lock(), [Access::Random, Access::Sequential]);
        read_throttle.commit();
        read();
        drop(file);
        assert_eq!(
            noting.advice.lock().last(),
            Some(&Access::Sequential),
            "later readers get what they expect"
        );
    }

    #[test]
    fn a_wait_ends_with_the_commit() {
        let read_throttle = Arc::new(ReadThrottle::default());
        let commit = read_throttle.commit();
        std::thread::scope(|scope| {
            scope.spawn(|| read_throttle.give_way());
            drop(commit);
        });
        assert_eq!(read_throttle.waiting.load(Relaxed), 0);
    }
}
