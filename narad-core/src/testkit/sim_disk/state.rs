//! The state shared by all handles of one simulated disk. Every call enters here, where it is logged and faults are
//! applied.

use std::{collections::BTreeSet, io, path::Path, sync::Arc};

use rand::{SeedableRng, rngs::StdRng};
use rustix::io::Errno;

use super::{
    calls::{Call, CallKind},
    faults::{FaultPlan, Verdict},
    stall,
    tree::{NodeId, Tree},
};
use crate::{
    clock::Clock,
    sync::{Mutex, MutexGuard},
    testkit::SeedGuard,
};

#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// Prints the seed when a test panics while it holds the disk.
    pub(super) seed: Arc<SeedGuard>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) tree: Tree,
    pub(super) rng: StdRng,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) capacity: Option<u64>,
    pub(super) lying: bool,
    /// Incremented by each crash. Handles from earlier epochs are stale.
    pub(super) epoch: u64,
    pub(super) locked: BTreeSet<NodeId>,
    pub(super) calls: Vec<Call>,
    pub(super) faults: FaultPlan,
}

/// The locked state during one call, and the fault verdict for that call.
pub(super) struct Entered<'a> {
    pub(super) state: MutexGuard<'a, State>,
    pub(super) verdict: Verdict,
}

impl Shared {
    pub(super) fn new(tree: Tree, seed: Arc<SeedGuard>, draws_from: u64, clock: Arc<dyn Clock>) -> Self {
        let state = State {
            tree,
            rng: StdRng::seed_from_u64(draws_from),
            clock,
            capacity: None,
            lying: false,
            epoch: 0,
            locked: BTreeSet::new(),
            calls: Vec::new(),
            faults: FaultPlan::default(),
        };
        Self { state: Mutex::new(state), seed }
    }

    /// Returns the state for direct access by the test, without logging or faults.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Logs a call and applies faults to it. A held call waits here, outside the lock. If the process of the call
    /// (`epoch`) has crashed, the call is `EIO`. It is not logged if the crash came before it.
    pub(super) fn enter(
        &self,
        epoch: Option<u64>,
        kind: CallKind,
        path: &Arc<Path>,
        bytes: u64,
    ) -> io::Result<Entered<'_>> {
        stall::now_and_then();
        let mut state = self.state.lock();
        state.check_epoch(epoch)?;
        state.calls.push(Call { kind, path: path.clone(), bytes });
        match state.faults.judge(kind, path) {
            Verdict::Hold(gate) => {
                drop(state);
                gate.pass();
                let state = self.state.lock();
                state.check_epoch(epoch)?;
                Ok(Entered { state, verdict: Verdict::Proceed })
            }
            Verdict::Panic => {
                drop(state);
                panic!("{kind:?} of {} panics, as it was told to", path.display());
            }
            verdict => Ok(Entered { state, verdict }),
        }
    }
}

impl Entered<'_> {
    /// Turns a failure into its error.
    pub(super) fn or_fail(self) -> io::Result<Self> {
        match self.verdict {
            Verdict::Fail(failure) => Err(failure.error()),
            _ => Ok(self),
        }
    }
}

impl State {
    pub(super) fn now_ms(&self) -> i64 {
        self.clock.unix_ms()
    }

    /// Fails if there was a crash after `epoch`. Without an epoch, it never fails.
    fn check_epoch(&self, epoch: Option<u64>) -> io::Result<()> {
        if epoch.is_none_or(|epoch| epoch == self.epoch) { Ok(()) } else { Err(Errno::IO.into()) }
    }

    /// Returns by how many bytes files may still grow.
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.tree.used_bytes()))
    }

    /// Applies a crash of the process: handles become stale and locks are released.
    pub(super) fn drop_handles(&mut self) {
        self.epoch += 1;
        self.locked.clear();
        self.tree.lose_handles();
    }
}
