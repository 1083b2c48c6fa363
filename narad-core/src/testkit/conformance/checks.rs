//! The assertions and limits that all conformance suites share.

use std::{
    fmt::{Debug, Display},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::mpsc,
    thread,
    time::Duration,
};

use crate::plugin::is_plugin_name;

/// The seed of every suite. It is fixed, so that failures can be repeated.
pub(super) const SEED: u64 = 0x6e61_7261_6400_0001;
/// The timeout after which a call counts as blocking. It is long enough for the slowest machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How many threads call a plugin at once.
const THREADS: usize = 4;

/// Panics unless `holds` is true. The message names the contract point and the input.
#[track_caller]
pub(super) fn check(point: &str, holds: bool, input: impl FnOnce() -> String) {
    assert!(holds, "contract point {point} does not hold: {}", input());
}

/// Returns the value of a call that must not fail.
#[track_caller]
pub(super) fn ok<T, E: Display>(call: &str, result: Result<T, E>) -> T {
    result.unwrap_or_else(|error| panic!("{call} failed: {error}"))
}

/// Returns the value of a call that must not panic.
#[track_caller]
pub(super) fn calm<T>(point: &str, input: impl FnOnce() -> String, call: impl FnOnce() -> T) -> T {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(value) => value,
        Err(_) => panic!("contract point {point} does not hold, it panicked: {}", input()),
    }
}

/// Runs `call` in several threads at once. Panics if one of them panics or hangs.
#[track_caller]
pub(super) fn at_once(point: &str, call: impl Fn() + Clone + Send + 'static) {
    let (done, all_done) = mpsc::channel();
    for _ in 0..THREADS {
        let (call, done) = (call.clone(), done.clone());
        thread::spawn(move || done.send(catch_unwind(AssertUnwindSafe(call)).is_ok()));
    }
    for _ in 0..THREADS {
        match all_done.recv_timeout(PATIENCE) {
            Ok(got_through) => {
                check(point, got_through, || format!("one of {THREADS} threads at once failed, see above"));
            }
            Err(_) => check(point, false, || format!("{THREADS} threads at once block each other")),
        }
    }
}

/// Checks that a plugin's name can be registered and never changes.
#[track_caller]
pub(super) fn check_name(point: &str, plugin: &dyn Debug, first: &str, second: &str) {
    check(point, is_plugin_name(first), || {
        format!("{plugin:?} is called {first:?}, which no plugin can be: a name is 1 to 64 of a-z 0-9 - _")
    });
    check(point, first == second, || format!("{plugin:?} has two names, {first} and {second}"));
}
