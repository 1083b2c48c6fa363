//! Standard error, for a process that must go on when the reader of its log stops.
//!
//! The log and the messages of panics pass through here. `eprintln!` does not, and blocks on a full pipe.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt::Display,
    io::{self, Write},
    panic, ptr,
    sync::LazyLock,
    thread,
};

use crate::logging::{
    backlog::{self, Backlog},
    steady::SUMMARY_TARGET,
};

static BACKLOG: LazyLock<Backlog> = LazyLock::new(Backlog::default);
/// Starts the thread that writes. False if the system has no thread to spare.
static HAS_THREAD: LazyLock<bool> = LazyLock::new(|| {
    let report = |lines: u64| {
        tracing::warn!(target: SUMMARY_TARGET, lines, "the reader of the log fell behind, and lines were dropped");
    };
    let write = move || {
        BACKLOG.write_to(io::stderr(), report);
    };
    thread::Builder::new().name("narad-log".to_owned()).spawn(write).is_ok()
});

/// Writes `text` and a newline, whatever the log level. Waits at most 20 ms. If the reader is more than 1 MiB behind,
/// the oldest lines are dropped and counted.
pub fn write_line(text: impl Display) {
    push(format!("{text}\n").as_bytes());
}

/// Waits until all lines are written. Call it before the process exits. Gives up after five seconds, or once the reader
/// has taken nothing for two.
pub fn flush() {
    BACKLOG.flush();
}

fn push(line: &[u8]) {
    if *HAS_THREAD { BACKLOG.push(line) } else { backlog::write(&mut io::stderr(), line) }
}

/// Takes each write as a whole line.
pub(crate) struct LineWriter;

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Calls [`flush`] when it is dropped.
#[derive(Debug)]
pub(crate) struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}

/// Replaces the standard panic hook, which blocks on a full pipe. A hook that the program has set stays.
pub(crate) fn report_panics() {
    let current = panic::take_hook();
    // Taking a hook puts the standard one in its place.
    if !ptr::eq(&*current, &*panic::take_hook()) {
        return panic::set_hook(current);
    }
    panic::set_hook(Box::new(|panic| {
        let thread = thread::current();
        let name = thread.name().unwrap_or("<unnamed>");
        let backtrace = Backtrace::capture();
        match backtrace.status() {
            BacktraceStatus::Captured => write_line(format_args!("thread '{name}' {panic}\n{backtrace}")),
            _ => write_line(format_args!("thread '{name}' {panic}")),
        }
    }));
}

#[cfg(test)]
mod tests {
    use std::{
        env,
        process::{Command, Stdio},
        time::{Duration, Instant},
    };

    use super::*;

    /// Runs a test in a process of its own, whose standard error is read only after its exit. Returns `None` in that
    /// process.
    fn alone(test: &str) -> Option<String> {
        if env::var_os("NARAD_TEST_ALONE").is_some() {
            return None;
        }
        let mut command = Command::new(env::current_exe().unwrap());
        command.args([test, "--nocapture"]).env("NARAD_TEST_ALONE", "1");
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while child.try_wait().unwrap().is_none() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(10));
        }
        child.kill().unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", output.status);
        Some(String::from_utf8(output.stderr).unwrap())
    }

    #[test]
    fn a_panic_is_written_and_does_not_wait_for_a_full_pipe() {
        let Some(said) = alone("a_panic_is_written") else {
            report_panics();
            panic::catch_unwind(|| panic!("the reason {}", "x".repeat(2 << 20))).unwrap_err();
            return flush();
        };

        assert!(said.contains("panicked at") && said.contains("the reason"));
    }

    #[test]
    fn the_programs_own_panic_hook_stays() {
        let Some(said) = alone("the_programs_own_panic_hook") else {
            panic::set_hook(Box::new(|_| eprintln!("its own hook")));
            report_panics();
            panic::catch_unwind(|| panic!("the reason")).unwrap_err();
            return;
        };

        assert_eq!(said, "its own hook\n");
    }
}
