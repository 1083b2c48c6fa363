//! The positions that must be written, and whose turn it is to write them.
//!
//! One pass runs at a time. A pass that hangs in the files of one topic loses its turn, so that other topics go on. That
//! topic is left out until its step returns.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::{ArcMutexGuard, Condvar, Mutex, RawMutex};

use super::{TopicPositions, journaled::Listed};

/// A pass loses its turn if another one waits for this long in real time, and no step begins.
const STALL: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Turns {
    state: Mutex<State>,
    /// Signals that a step has returned.
    returned: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The positions that are newer than their files, without those that a pass has taken.
    trailing: Vec<Listed>,
    /// Held for a whole turn, and replaced if its holder hangs.
    lock: Arc<Mutex<()>>,
    /// The number of the current turn.
    turn: u64,
    /// How many steps have begun.
    steps: u64,
    /// The positions that the current pass has not reached yet.
    waiting: VecDeque<Listed>,
    /// The positions that it has reached too late for an fsync.
    late: Vec<Listed>,
    /// The running steps, each with its turn. Those of earlier turns hang.
    running: Vec<(u64, Listed)>,
}

/// What becomes of a position after its step.
#[derive(Clone, Copy)]
pub(super) enum Then {
    Forget,
    Keep,
    /// It comes first in the next pass.
    Prefer,
}

/// The right to run a pass.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    number: u64,
    /// The positions of the pass.
    pub(super) work: Vec<Listed>,
    /// True if some topic hangs.
    pub(super) leaves_out: bool,
    _lock: ArcMutexGuard<RawMutex, ()>,
}

impl State {
    /// Puts back what the current pass has not finished.
    fn give_back(&mut self) {
        self.trailing.splice(..0, self.late.drain(..).chain(self.waiting.drain(..)));
    }
}

impl Turns {
    pub(super) fn push(&self, listed: Listed) {
        self.state.lock().trailing.push(listed);
    }

    pub(super) fn listed(&self) -> Vec<Listed> {
        self.state.lock().trailing.clone()
    }

    /// Waits for a turn with the positions of the `chosen` topics. With `exact`, it also waits for those that hang.
    pub(super) fn take(&self, exact: bool, chosen: impl Fn(&TopicPositions) -> bool) -> Turn<'_> {
        loop {
            let (lock, steps) = {
                let state = self.state.lock();
                (Arc::clone(&state.lock), state.steps)
            };
            let held = lock.try_lock_arc_for(STALL);
            let mut guard = self.state.lock();
            let state = &mut *guard;
            if !Arc::ptr_eq(&lock, &state.lock) {
                continue;
            }
            let Some(held) = held else {
                if state.steps == steps && state.running.iter().any(|(turn, _)| *turn == state.turn) {
                    state.give_back();
                    state.lock = Arc::default();
                    state.turn += 1;
                }
                continue;
            };
            if exact && state.running.iter().any(|(_, (topic, _))| chosen(topic)) {
                drop(held);
                self.returned.wait(&mut guard);
                continue;
            }
            let running = &state.running;
            let hangs =
                |topic: &Arc<TopicPositions>| running.iter().any(|(_, (other, _))| Arc::ptr_eq(topic, other));
            let work: Vec<_> =
                state.trailing.extract_if(.., |(topic, _)| chosen(topic) && !hangs(topic)).collect();
            state.waiting.extend(work.iter().cloned());
            state.turn += 1;
            return Turn {
                turns: self,
                number: state.turn,
                work,
                leaves_out: !running.is_empty(),
                _lock: held,
            };
        }
    }
}

impl Turn<'_> {
    /// Runs `step` for the next position, unless the pass has lost its turn.
    pub(super) fn step(&self, step: impl FnOnce(&Listed) -> Then) {
        let listed = {
            let mut state = self.turns.state.lock();
            let is_current = state.turn == self.number;
            let Some(listed) = state.waiting.pop_front_if(|_| is_current) else { return };
            state.steps += 1;
            state.running.push((self.number, listed.clone()));
            listed
        };
        let then = step(&listed);
        let mut state = self.turns.state.lock();
        state.running.retain(|(_, (_, tracked))| !Arc::ptr_eq(tracked, &listed.1));
        match then {
            Then::Forget => {}
            Then::Prefer if state.turn == self.number => state.late.push(listed),
            Then::Prefer | Then::Keep => state.trailing.push(listed),
        }
        self.turns.returned.notify_all();
    }

    /// Ends the steps. Returns false if the pass has lost its turn. Otherwise the turn lasts until it is dropped.
    pub(super) fn finish(&self) -> bool {
        let mut state = self.turns.state.lock();
        // Only a panic leaves a step there.
        state.running.retain(|(turn, _)| *turn != self.number);
        let is_current = state.turn == self.number;
        if is_current {
            state.give_back();
        } else {
            self.turns.returned.notify_all();
        }
        is_current
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
