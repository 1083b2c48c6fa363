//! Gives a test a process of its own, so that it can change or measure that process.

use std::{env, process::Command, thread};

/// Set in the process that runs a single test. For a debugger, set it yourself and name one test.
const VARIABLE: &str = "NARAD_TEST_ALONE";

/// Returns true in a process that runs only the calling test. In any other, runs the test in such a process and returns
/// false. The test then returns at once.
///
/// # Panics
/// When the test fails in its own process.
#[must_use]
pub fn is_alone() -> bool {
    is_alone_with(|_| ())
}

/// Like [`is_alone`], and lets `prepare` change the command of the new process.
#[must_use]
pub fn is_alone_with(prepare: impl FnOnce(&mut Command)) -> bool {
    if env::var_os(VARIABLE).is_some() {
        return true;
    }
    let mut command = Command::new(env::current_exe().expect("a test has a program"));
    command.arg(thread::current().name().expect("the thread of a test has its name"));
    prepare(command.args(["--exact", "--include-ignored", "--nocapture"]));
    let output = command.env(VARIABLE, "1").output().expect("the program of a test starts");
    let report = String::from_utf8_lossy(&output.stdout);
    print!("{report}");
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && report.contains(" 1 passed;"), "{}", output.status);
    false
}
