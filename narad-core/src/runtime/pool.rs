//! A pool of workers, for blocking file I/O or for notifiers.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use super::shares::{Job, Label, Shares};
use crate::sync::{Condvar, Mutex, MutexGuard, thread};

/// A worker ends after this time without a job, because allocators keep freed memory for each thread.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The running jobs count as hung if others wait for this long, and none of these begins.
const STALL: Duration = Duration::from_millis(500);
/// The pool has at most so many threads beyond its size. A disk that is only slow would otherwise get ever more.
const MOST_HUNG: usize = 512;

/// The pool. Threads start when there is work. The last one stays, in case no other can be started.
#[derive(Debug)]
pub(crate) struct Pool {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    name: &'static str,
    threads: usize,
    keep_alive: Duration,
    on_start: fn(),
}

struct State {
    jobs: Shares,
    started: usize,
    /// The idle workers, as a stack. The most recently idle one gets the next job, so that under a light load few
    /// threads do all the work, with warm caches. A worker that is woken is removed from the list.
    idle: Vec<Arc<Condvar>>,
    /// How many jobs have begun.
    begun: u64,
    /// How many workers run a job that began after the last stall, and how many one that began before it.
    busy: usize,
    hung: usize,
    stalls: u64,
    /// Wakes the thread that watches for a stall. There is one only while jobs wait for a worker, or scans for a place.
    watcher: Option<Arc<Condvar>>,
    ended: bool,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").field("threads", &self.threads).finish_non_exhaustive()
    }
}

impl Pool {
    /// Creates a pool of `threads` threads, whose names begin with `name`. Each calls `on_start` first. A pool of one
    /// never gets a second one.
    pub(crate) fn new(name: &'static str, threads: usize, on_start: fn()) -> Self {
        Self::keeping_alive(name, threads, KEEP_ALIVE, on_start)
    }

    fn keeping_alive(name: &'static str, threads: usize, keep_alive: Duration, on_start: fn()) -> Self {
        let threads = threads.max(1);
        let state = State {
            jobs: Shares::of(threads),
            started: 0,
            idle: Vec::new(),
            begun: 0,
            busy: 0,
            hung: 0,
            stalls: 0,
            watcher: None,
            ended: false,
        };
        Self { shared: Arc::new(Shared { state: Mutex::new(state), name, threads, keep_alive, on_start }) }
    }

    /// Queues a job. Jobs with equal labels start in the order in which they were queued.
    pub(super) fn spawn(&self, label: Label, work: Box<dyn FnOnce() + Send>) {
        let mut state = self.shared.state.lock();
        if state.jobs.add(Job { label, work }) {
            self.shared.call_worker(state);
        } else if state.jobs.do_scans_wait() {
            self.shared.call_watcher(&mut state);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.ended = true;
        let watcher = state.watcher.take();
        for worker in state.idle.drain(..).chain(watcher) {
            worker.notify_one();
        }
    }
}

impl Shared {
    /// Wakes or starts a worker for a job that is ready.
    fn call_worker(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if let Some(worker) = state.idle.pop() {
            drop(state);
            worker.notify_one();
        } else if state.started - state.hung < self.threads {
            self.start_worker(&mut state);
            if state.started == 0 {
                // If no thread could be created, the job waits for a running one. If there is none, it runs here.
                drop(state);
                self.run_here();
            }
        } else {
            self.call_watcher(&mut state);
        }
    }

    fn call_watcher(self: &Arc<Self>, state: &mut State) {
        if self.threads > 1 && state.watcher.is_none() {
            let shared = Arc::clone(self);
            let woken = Arc::new(Condvar::new());
            let watcher = Arc::clone(&woken);
            let name = format!("{}-watch", self.name);
            if thread::Builder::new().name(name).spawn(move || shared.watch(&woken)).is_ok() {
                state.watcher = Some(watcher);
            }
        }
    }

    fn start_worker(self: &Arc<Self>, state: &mut State) {
        if state.started.saturating_sub(self.threads) >= MOST_HUNG {
            return;
        }
        let shared = Arc::clone(self);
        let name = format!("{}-{}", self.name, state.started);
        if thread::Builder::new().name(name).spawn(move || shared.work()).is_ok() {
            state.started += 1;
        }
    }

    /// Replaces the workers that hang. Otherwise two topics on a dead volume would stop all topics. Their groups stay
    /// full, so one topic adds few threads.
    fn watch(self: &Arc<Self>, woken: &Condvar) {
        let mut state = self.state.lock();
        while (state.jobs.ready() > 0 || state.jobs.do_scans_wait()) && !state.ended {
            let begun = state.begun;
            let scans_begun = state.jobs.scans_begun();
            _ = woken.wait_for(&mut state, STALL);
            if (state.jobs.ready() > 0 && state.begun == begun)
                || (state.jobs.do_scans_wait() && state.jobs.scans_begun() == scans_begun)
            {
                state.stalls += 1;
                let busy = std::mem::take(&mut state.busy);
                state.hung += busy;
                state.jobs.note_stall();
                for _ in 0..state.jobs.ready().min(state.started.max(self.threads)) {
                    if let Some(worker) = state.idle.pop() {
                        worker.notify_one();
                    } else {
                        self.start_worker(&mut state);
                    }
                }
            }
        }
        state.watcher = None;
    }

    fn work(self: &Arc<Self>) {
        (self.on_start)();
        let woken = Arc::new(Condvar::new());
        let mut state = self.state.lock();
        loop {
            if let Some(Job { label, work }) = state.jobs.take() {
                state.begun += 1;
                state.busy += 1;
                let stalls = state.stalls;
                drop(state);
                run(work);
                state = self.state.lock();
                let has_hung = state.stalls != stalls;
                if has_hung {
                    state.hung -= 1;
                } else {
                    state.busy -= 1;
                }
                // This worker takes one of the jobs itself.
                for _ in 1..state.jobs.finish(&label, has_hung) {
                    self.call_worker(state);
                    state = self.state.lock();
                }
                if state.jobs.do_scans_wait() {
                    self.call_watcher(&mut state);
                }
            } else if state.ended {
                return;
            } else {
                state.idle.push(Arc::clone(&woken));
                if state.started > 1 {
                    _ = woken.wait_for(&mut state, self.keep_alive);
                } else {
                    woken.wait(&mut state);
                }
                // A worker that is still in the list was not woken for a job.
                if let Some(place) = state.idle.iter().position(|idle| Arc::ptr_eq(idle, &woken)) {
                    state.idle.remove(place);
                    if state.started > 1 {
                        state.started -= 1;
                        return;
                    }
                }
            }
        }
    }

    fn run_here(&self) {
        loop {
            let mut state = self.state.lock();
            let Some(Job { label, work }) = state.jobs.take() else { return };
            let stalls = state.stalls;
            drop(state);
            run(work);
            let mut state = self.state.lock();
            let has_hung = state.stalls != stalls;
            state.jobs.finish(&label, has_hung);
        }
    }
}

fn run(work: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(work)).is_err() {
        tracing::error!("a job of the storage pool panicked");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::runtime::Scan;

    fn group(name: &str) -> Label {
        Label { name: name.into(), scan: None }
    }

    #[test]
    fn two_jobs_that_waited_for_the_same_one_get_a_worker_each() {
        let pool = Pool::new("test", 2, || ());
        let scan = |name| Label { scan: Some(Scan::Open), ..group(name) };
        let ((release, held), (second, first), (done, finished)) =
            (mpsc::channel(), mpsc::channel(), mpsc::channel());
        pool.spawn(scan("a"), Box::new(move || held.recv().unwrap()));
        pool.spawn(group("a"), Box::new(move || done.send(first.recv()).unwrap()));
        pool.spawn(scan("b"), Box::new(move || second.send(()).unwrap()));

        release.send(()).unwrap();

        finished.recv_timeout(Duration::from_secs(10)).unwrap().unwrap();
    }

    #[test]
    fn one_group_cannot_take_every_worker() {
        let pool = Pool::new("test", 4, || ());
        let (release, gate) = mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        for _ in 0..8 {
            let gate = Arc::clone(&gate);
            pool.spawn(group("slow"), Box::new(move || _ = gate.lock().recv()));
        }
        let (done, finished) = mpsc::channel();
        pool.spawn(group("fast"), Box::new(move || done.send(()).unwrap()));
        finished.recv_timeout(Duration::from_secs(10)).expect("the other group got a worker");
        for _ in 0..8 {
            release.send(()).unwrap();
        }
    }

    #[test]
    fn many_groups_whose_scans_hang_stop_no_other() {
        let pool = Pool::new("test", 4, || ());
        let scan = |name: &str| Label { scan: Some(Scan::Open), ..group(name) };
        let (release, gate) = mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        for topic in 0..80 {
            let gate = Arc::clone(&gate);
            pool.spawn(scan(&topic.to_string()), Box::new(move || _ = gate.lock().recv()));
        }
        let (done, finished) = mpsc::channel();

        for label in [scan("healthy"), group("healthy")] {
            let done = done.clone();
            pool.spawn(label, Box::new(move || done.send(()).unwrap()));

            finished.recv_timeout(Duration::from_secs(60)).unwrap();
        }
        drop(release);
    }

    #[test]
    fn the_workers_that_replace_hung_ones_are_bounded() {
        let pool = Pool::new("test", 4, || ());
        let mut state = pool.shared.state.lock();
        state.started = MOST_HUNG + 2;

        (0..5).for_each(|_| pool.shared.start_worker(&mut state));

        assert_eq!(state.started, MOST_HUNG + 4);
    }

    #[test]
    fn a_job_does_not_wait_for_a_worker_that_was_woken_for_another() {
        let pool = Pool::new("test", 2, || ());
        for round in 0..200 {
            let (done, finished) = mpsc::channel();
            // One worker is idle again, or about to be. If the first job gets it, that job blocks until the second one
            // has run.
            pool.spawn(group("warm"), Box::new(move || done.send(()).unwrap()));
            finished.recv_timeout(Duration::from_secs(10)).unwrap();
            let (second, first) = mpsc::channel();
            let (done, finished) = mpsc::channel();
            pool.spawn(group("first"), Box::new(move || done.send(first.recv()).unwrap()));
            pool.spawn(group("second"), Box::new(move || second.send(()).unwrap()));
            let ended = finished.recv_timeout(Duration::from_secs(10));
            ended
                .unwrap_or_else(|_| panic!("round {round}: the second job waits for the first one"))
                .unwrap();
        }
    }

    #[test]
    fn idle_workers_end_but_for_one_and_no_job_is_missed_meanwhile() {
        let pool = Pool::keeping_alive("test", 3, Duration::from_micros(50), || ());
        let (done, finished) = mpsc::channel();
        for _ in 0..1000 {
            let all_run = Arc::new(std::sync::Barrier::new(3));
            for name in ["a", "b", "c"] {
                let (all_run, done) = (Arc::clone(&all_run), done.clone());
                pool.spawn(group(name), Box::new(move || done.send(all_run.wait()).unwrap()));
            }
            (0..3).for_each(|_| _ = finished.recv_timeout(Duration::from_secs(30)).unwrap());
        }

        let workers_soon = |_| {
            finished.recv_timeout(Duration::from_millis(10)).unwrap_err();
            Arc::strong_count(&pool.shared) - 1
        };
        assert_eq!((0..3000).map(workers_soon).find(|&workers| workers <= 1), Some(1));
    }

    #[test]
    fn a_panic_takes_no_worker_with_it() {
        let pool = Pool::new("test", 1, || ());
        pool.spawn(group("g"), Box::new(|| panic!("on purpose")));
        let (done, finished) = mpsc::channel();
        pool.spawn(group("g"), Box::new(move || done.send(()).unwrap()));
        finished.recv_timeout(Duration::from_secs(10)).unwrap();
    }
}
