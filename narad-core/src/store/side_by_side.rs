//! Runs the same file I/O for many partitions on several threads, so that their fsyncs overlap.
//!
//! Threads are added only while the work is slow by the store's clock. So a fast disk needs few, and a simulation with
//! a manual clock keeps its order.

use std::{
    ops::RangeInclusive,
    sync::atomic::{AtomicUsize, Ordering},
    thread::{Builder, Scope, scope},
    time::Duration,
};

use crate::clock::Clock;

/// The most threads for work that mostly waits for fsyncs.
pub(super) const MOST_SYNCING: usize = 16;
/// An item that takes this long adds a thread.
const SLOW: Duration = Duration::from_millis(1);

/// Runs `work` for each item, and returns when all are done. `threads` includes the caller's.
pub(super) fn side_by_side<T: Sync>(
    clock: &dyn Clock,
    items: &[T],
    threads: RangeInclusive<usize>,
    work: impl Fn(&T) + Sync,
) {
    let (least, most) = threads.into_inner();
    let spare = AtomicUsize::new(most.min(items.len()).saturating_sub(1));
    let crew = Crew { clock, items, work: &work, next: AtomicUsize::new(0), spare };
    scope(|scope| {
        for _ in 1..least.min(items.len()) {
            crew.add_thread(scope);
        }
        crew.run(scope);
    });
}

struct Crew<'a, T> {
    clock: &'a dyn Clock,
    items: &'a [T],
    work: &'a (dyn Fn(&T) + Sync),
    /// The index of the first item that no thread has taken.
    next: AtomicUsize,
    /// How many more threads may start.
    spare: AtomicUsize,
}

impl<T: Sync> Crew<'_, T> {
    fn run<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        while let Some(item) = self.items.get(self.next.fetch_add(1, Ordering::Relaxed)) {
            let began = self.clock.monotonic();
            (self.work)(item);
            let left = self.items.len().saturating_sub(self.next.load(Ordering::Relaxed));
            if left > 1 && self.clock.monotonic().saturating_sub(began) >= SLOW {
                self.add_thread(scope);
            }
        }
    }

    fn add_thread<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        if self.spare.try_update(Ordering::Relaxed, Ordering::Relaxed, |spare| spare.checked_sub(1)).is_ok() {
            // If the system cannot create a thread, the others do its work.
            _ = Builder::new().spawn_scoped(scope, move || self.run(scope));
        }
    }
}
