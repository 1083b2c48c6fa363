//! Proves that a call to the disk is needed: if the call reports success and does nothing, a power loss breaks
//! something that survives otherwise.
#![allow(unreachable_pub, reason = "a helper of the tests")]

use narad_core::{
    internal::testkit::{CallKind, Fault},
    testkit::SimDisk,
};

/// The most seeds to try until a power loss shows the missing call.
const SEEDS: u64 = 200;

/// The machine on which a scenario runs.
pub trait Machine {
    fn new(seed: u64) -> Self;
    fn disk(&self) -> &SimDisk;
}

/// The call to leave out: the `nth` of its kind on that name, counted from the start of `when`. `*` means all of them,
/// and the root.
#[derive(Clone, Copy)]
pub struct TheCall {
    kind: CallKind,
    name: &'static str,
    nth: u64,
}

pub fn file_sync(name: &'static str) -> TheCall {
    TheCall { kind: CallKind::SyncData, name, nth: 1 }
}

pub fn dir_sync(name: &'static str) -> TheCall {
    TheCall { kind: CallKind::SyncDir, name, nth: 1 }
}

pub fn truncate(name: &'static str) -> TheCall {
    TheCall { kind: CallKind::SetLen, name, nth: 1 }
}

impl TheCall {
    pub fn nth(self, nth: u64) -> Self {
        Self { nth, ..self }
    }

    /// Checks that `then` holds after `given` and `when` for every seed. If the call is left out of `when`, `then` must
    /// fail for at least one seed.
    pub fn is_needed<M: Machine, S>(
        self,
        given: impl Fn(&M) -> S,
        when: impl Fn(&M, &S),
        then: impl Fn(&M, &S) -> bool,
    ) {
        for seed in 0..SEEDS {
            let machine = M::new(seed);
            let state = given(&machine);
            when(&machine, &state);
            assert!(then(&machine, &state), "seed {seed}: with the call in place");
        }
        let is_missed = |seed| {
            let machine = M::new(seed);
            let state = given(&machine);
            let skip = Fault::skip(self.kind).at(self.nth);
            let skip = if self.name == "*" { skip } else { skip.named(self.name) };
            let skipped = machine.disk().inject(skip);
            when(&machine, &state);
            assert_eq!(machine.disk().fired(skipped), 1, "seed {seed}: the call is there");
            machine.disk().remove_fault(skipped);
            !then(&machine, &state)
        };
        assert!((0..SEEDS).any(is_missed), "nothing breaks without the call");
    }
}
