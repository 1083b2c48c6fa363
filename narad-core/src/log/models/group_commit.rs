//! Shuttle tests: group commit in isolation, with a cycle that may panic. The engine's own cycle should never panic, so
//! these tests bypass the code that catches a panic in a commit.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

use shuttle::{future::block_on, thread};

use super::explore;
use crate::{
    error::Error,
    format::Offset,
    log::group_commit::{GroupCommit, Leading, Next, Outcome, QueuedCommit, Stored, Waiter},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

/// A stand-in for a log that commits to a list.
#[derive(Default)]
struct Line {
    group_commit: GroupCommit<u8>,
    led: AtomicBool,
    committed: Mutex<Vec<u8>>,
    /// Number of cycles until one panics.
    panics_after: Option<AtomicUsize>,
}

/// The outcome that a caller received.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Committed(u64),
    /// The leader panicked. A caller that was the leader sees the panic itself.
    Panicked,
}

impl Line {
    fn that_panics_after(cycles: usize) -> Arc<Self> {
        Arc::new(Self { panics_after: Some(AtomicUsize::new(cycles)), ..Self::default() })
    }

    fn commit(self: &Arc<Self>, id: u8) -> Answer {
        let (waiter, slot) = Waiter::thread();
        self.group_commit.enter(QueuedCommit::new(id, 1, waiter));
        let lead = || {
            let _lead = Leading { group_commit: &self.group_commit, ask_worker: || self.lead_on_worker() };
            self.cycle(self.group_commit.take());
        };
        let outcome = catch_unwind(AssertUnwindSafe(|| slot.outcome(lead))).ok();
        answer_of(outcome)
    }

    async fn commit_async(self: Arc<Self>, id: u8) -> Answer {
        let (waiter, outcome) = Waiter::future();
        if self.group_commit.enter(QueuedCommit::new(id, 1, waiter)) == Next::Worker {
            self.lead_on_worker();
        }
        answer_of(outcome.await)
    }

    fn lead_on_worker(self: &Arc<Self>) {
        let line = Arc::clone(self);
        thread::spawn(move || {
            if !line.group_commit.begin() {
                return;
            }
            loop {
                let members = line.group_commit.take();
                _ = catch_unwind(AssertUnwindSafe(|| line.cycle(members)));
                if line.group_commit.is_drained() {
                    return;
                }
            }
        });
    }

    fn cycle(&self, members: Vec<QueuedCommit<u8>>) {
        assert!(!self.led.swap(true, Ordering::SeqCst), "two lead at a time");
        let panics = self.panics_after.as_ref().is_some_and(|left| left.fetch_sub(1, Ordering::SeqCst) == 0);
        if panics {
            self.led.store(false, Ordering::SeqCst);
            // Avoids the panic hook, so that the test reports no panic; otherwise a normal panic.
            resume_unwind(Box::new("on purpose"));
        }
        let mut outcomes = Vec::new();
        for member in &members {
            let mut committed = self.committed.lock();
            let base = Offset::new(committed.len() as u64).unwrap();
            committed.push(member.work);
            outcomes.push(base..base.saturating_add(1));
        }
        self.led.store(false, Ordering::SeqCst);
        for (member, range) in members.into_iter().zip(outcomes) {
            member.finish(Ok(Stored::at([range].into())));
        }
    }
}

/// A future gets no outcome when its leader panicked.
fn answer_of(outcome: Option<Outcome>) -> Answer {
    match outcome {
        Some(Ok(stored)) => Answer::Committed(stored.offsets[0].start.get()),
        Some(Err(Error::Internal { .. })) | None => Answer::Panicked,
        Some(Err(error)) => panic!("{error}"),
    }
}

/// Two threads and two futures commit at once. Returns how many got a panic as their answer.
fn crowd(line: &Arc<Line>) -> usize {
    let threads = [1, 2].map(|id| {
        let line = Arc::clone(line);
        (id, thread::spawn(move || line.commit(id)))
    });
    let futures = [3, 4].map(|id| (id, shuttle::future::spawn(Arc::clone(line).commit_async(id))));
    let mut answers: Vec<(u8, Answer)> = Vec::new();
    answers.extend(threads.map(|(id, thread)| (id, thread.join().unwrap())));
    answers.extend(futures.map(|(id, future)| (id, block_on(future).unwrap())));

    let committed = line.committed.lock().clone();
    let mut panicked = 0;
    for (id, answer) in answers {
        let places: Vec<u64> =
            (0..).zip(&committed).filter(|(_, other)| **other == id).map(|(at, _)| at).collect();
        match answer {
            Answer::Committed(at) => assert_eq!(places, [at], "caller {id} of {committed:?}"),
            Answer::Panicked => {
                assert!(places.is_empty(), "caller {id} of {committed:?}");
                panicked += 1;
            }
        }
    }
    panicked
}

#[test]
fn one_caller_leads_at_a_time_and_each_is_answered_once() {
    explore(30_000, || {
        let line = Arc::<Line>::default();
        assert_eq!(crowd(&line), 0);
    });
}

#[test]
fn a_leader_that_panics_leaves_no_caller_waiting_and_gives_the_lead_up() {
    for cycles in 0..3 {
        explore(15_000, move || {
            let line = Line::that_panics_after(cycles);
            let panicked = crowd(&line);
            assert!(cycles > 0 || panicked > 0, "the first cycle panicked, and it had a member");
            // The planned panic may still be to come: at most one more commit fails before one succeeds.
            let tries = (0..4).filter(|id| line.commit(10 + id) == Answer::Panicked).count();
            assert!(tries <= 1);
        });
    }
}
