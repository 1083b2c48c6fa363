//! The workers for blocking file I/O. The number of threads is limited, and so is the share of each group of jobs, so
//! that one slow disk or topic cannot take all of them.

use std::{
    collections::{HashMap, VecDeque},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::sync::{Condvar, Mutex, thread};

type Job = Box<dyn FnOnce() + Send>;

/// The pool. Threads start when there is work and end with the pool.
#[derive(Debug)]
pub(crate) struct Pool {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    threads: usize,
    per_group: usize,
}

#[derive(Default)]
struct State {
    ready: VecDeque<(Arc<str>, Job)>,
    groups: HashMap<Arc<str>, Group>,
    started: usize,
    /// The idle workers, as a stack. The most recently idle one gets the next job, so that under a light load few
    /// threads do all the work, with warm caches. A worker that is woken is removed from the list.
    idle: Vec<Arc<Condvar>>,
    ended: bool,
}

#[derive(Default)]
struct Group {
    running: usize,
    waiting: VecDeque<Job>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").field("threads", &self.threads).finish_non_exhaustive()
    }
}

impl Pool {
    /// Creates a pool of at most `threads` threads. One group can take at most half of them, and at least one.
    pub(crate) fn new(threads: usize) -> Self {
        let threads = threads.max(1);
        let shared = Shared { state: Mutex::default(), threads, per_group: threads.div_ceil(2) };
        Self { shared: Arc::new(shared) }
    }

    /// Queues a job. The jobs of a group start in the order in which they were queued.
    pub(crate) fn spawn(&self, group: &Arc<str>, job: Job) {
        let mut state = self.shared.state.lock();
        let slot = state.groups.entry(Arc::clone(group)).or_default();
        if slot.running >= self.shared.per_group {
            slot.waiting.push_back(job);
            return;
        }
        slot.running += 1;
        state.ready.push_back((Arc::clone(group), job));
        if let Some(worker) = state.idle.pop() {
            drop(state);
            worker.notify_one();
        } else if state.started < self.shared.threads {
            let shared = Arc::clone(&self.shared);
            let name = format!("narad-io-{}", state.started);
            if thread::Builder::new().name(name).spawn(move || shared.work()).is_ok() {
                state.started += 1;
            } else if state.started == 0 {
                // If no thread could be created, the job waits for a running one. If there is none, it runs here.
                drop(state);
                self.shared.run_here();
            }
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.ended = true;
        for worker in state.idle.drain(..) {
            worker.notify_one();
        }
    }
}

impl Shared {
    fn work(&self) {
        let woken = Arc::new(Condvar::new());
        let mut state = self.state.lock();
        loop {
            if let Some((group, job)) = state.ready.pop_front() {
                drop(state);
                run(job);
                state = self.state.lock();
                finish(&mut state, group);
            } else if state.ended {
                return;
            } else {
                state.idle.push(Arc::clone(&woken));
                woken.wait(&mut state);
                // A worker that is still in the list was not woken for a job.
                state.idle.retain(|idle| !Arc::ptr_eq(idle, &woken));
            }
        }
    }

    fn run_here(&self) {
        loop {
            let Some((group, job)) = self.state.lock().ready.pop_front() else { return };
            run(job);
            finish(&mut self.state.lock(), group);
        }
    }
}

fn run(job: Job) {
    if catch_unwind(AssertUnwindSafe(job)).is_err() {
        tracing::error!("a job of the storage pool panicked");
    }
}

/// Starts the group's next job in place of the one that ended.
fn finish(state: &mut State, group: Arc<str>) {
    let Some(slot) = state.groups.get_mut(&group) else { return };
    match slot.waiting.pop_front() {
        Some(job) => state.ready.push_back((group, job)),
        None => {
            slot.running -= 1;
            if slot.running == 0 {
                state.groups.remove(&group);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn one_group_cannot_take_every_worker() {
        let pool = Pool::new(4);
        let (slow, fast): (Arc<str>, Arc<str>) = ("slow".into(), "fast".into());
        let (release, gate) = mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        for _ in 0..8 {
            let gate = Arc::clone(&gate);
            pool.spawn(&slow, Box::new(move || _ = gate.lock().recv()));
        }
        let (done, finished) = mpsc::channel();
        pool.spawn(&fast, Box::new(move || done.send(()).unwrap()));
        finished.recv_timeout(std::time::Duration::from_secs(10)).expect("the other group got a worker");
        for _ in 0..8 {
            release.send(()).unwrap();
        }
    }

    #[test]
    fn a_job_does_not_wait_for_a_worker_that_was_woken_for_another() {
        let pool = Pool::new(2);
        let group = |name: &str| -> Arc<str> { name.into() };
        for round in 0..200 {
            let (done, finished) = mpsc::channel();
            // One worker is idle again, or about to be. If the first job gets it, that job blocks until the second one
            // has run.
            pool.spawn(&group("warm"), Box::new(move || done.send(()).unwrap()));
            finished.recv_timeout(std::time::Duration::from_secs(10)).unwrap();
            let (second, first) = mpsc::channel();
            let (done, finished) = mpsc::channel();
            pool.spawn(&group("first"), Box::new(move || done.send(first.recv()).unwrap()));
            pool.spawn(&group("second"), Box::new(move || second.send(()).unwrap()));
            let ended = finished.recv_timeout(std::time::Duration::from_secs(10));
            ended
                .unwrap_or_else(|_| panic!("round {round}: the second job waits for the first one"))
                .unwrap();
        }
    }

    #[test]
    fn a_panic_takes_no_worker_with_it() {
        let pool = Pool::new(1);
        let group: Arc<str> = "g".into();
        pool.spawn(&group, Box::new(|| panic!("on purpose")));
        let (done, finished) = mpsc::channel();
        pool.spawn(&group, Box::new(move || done.send(()).unwrap()));
        finished.recv_timeout(std::time::Duration::from_secs(10)).unwrap();
    }
}
