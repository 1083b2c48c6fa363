//! Processes and HTTP clients that take no settings from the environment that the tests run in.
//!
//! Every test starts the broker, the command line and its HTTP clients through this module. A developer's `NARAD_*`,
//! `OTEL_*` and proxy variables would change what they do. A test also says here what this environment lacks.

use std::{env, ffi::OsStr, fs::File, io::Write, process::Command};

/// Variables that processes need to find programs, create temporary files and report coverage.
const KEPT: [&str; 3] = ["PATH", "TMPDIR", "LLVM_PROFILE_FILE"];

/// Creates a command with an empty environment, except for the variables in `KEPT`.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(KEPT.iter().filter_map(|name| Some((name, env::var_os(name)?))));
    command
}

/// Returns the path of the built `narad`.
pub fn narad_path() -> String {
    env::var("CARGO_BIN_EXE_narad").expect("cargo names the program in CARGO_BIN_EXE_narad")
}

/// Creates a command for the built `narad`.
pub fn narad() -> Command {
    command(narad_path())
}

/// Reports a test that does not run because `program` is not installed.
///
/// # Panics
///
/// If `CI_SKIPS` is set, as under `.ci/run`, which installs every program.
pub fn report_missing(program: &str) {
    assert!(env::var_os("CI_SKIPS").is_none(), "{program} is not installed");
    eprintln!("skipped: {program} is not installed");
}

/// Reports a test that does not run, for a reason that no install can mend. Adds a line to the file that `CI_SKIPS` names.
pub fn report_skip(what: &str) {
    eprintln!("skipped: {what}");
    if let Some(path) = env::var_os("CI_SKIPS") {
        let mut skips = File::options().append(true).create(true).open(path).unwrap();
        skips.write_all(format!("tests: {what}\n").as_bytes()).unwrap();
    }
}

/// Returns true if `program` is installed. If not, calls [`report_missing`].
pub fn is_installed(program: &str) -> bool {
    let starts = command(program).arg("--version").output().is_ok();
    if !starts {
        report_missing(program);
    }
    starts
}

/// Returns the settings of an HTTP client that never uses a proxy.
pub fn client_builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy()
}

/// Returns an HTTP client that never uses a proxy.
pub fn client() -> reqwest::Client {
    client_builder().build().unwrap()
}
