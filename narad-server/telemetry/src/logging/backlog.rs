//! Passes lines to a thread that writes them, so that a reader that stops holds up only that thread.
//!
//! While the reader keeps up, a caller waits for its line. So a line is out before the request that caused it is
//! answered, and a kill loses nothing.

use std::{
    collections::VecDeque,
    io::{ErrorKind, Write},
    mem, thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::failures;

/// The most bytes that wait for the reader. Beyond that the oldest lines go, because the last ones explain an exit.
const CAPACITY: usize = 1 << 20;
/// How long a caller waits for its line. After one has waited in vain, none waits until all lines are written.
const LINE_TIMEOUT: Duration = Duration::from_millis(20);
/// A flush gives up on a reader that has taken no line for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The failure kind under which lost lines are counted.
const DROPPED: &str = "lines_dropped";

/// The lines that are not written yet.
#[derive(Default)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    has_lines: Condvar,
    is_written: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The number of lines that were dropped and are not reported yet.
    dropped: u64,
    /// When the write of the current line began. `None` once all are written.
    writing_since: Option<Instant>,
    /// True while callers do not wait.
    is_behind: bool,
}

impl Backlog {
    /// Adds a line, and waits briefly until it is written.
    pub(crate) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        while state.bytes + line.len() > CAPACITY
            && let Some(oldest) = state.lines.pop_front()
        {
            state.bytes -= oldest.len();
            state.dropped += 1;
            state.is_behind = true;
            failures::count(DROPPED);
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        state.writing_since.get_or_insert_with(Instant::now);
        self.has_lines.notify_one();
        if !state.is_behind && self.is_written.wait_for(&mut state, LINE_TIMEOUT).timed_out() {
            state.is_behind = state.writing_since.is_some();
        }
    }

    /// Waits until all lines are written, unless the reader has stopped or is very slow.
    pub(crate) fn flush(&self) {
        let end = Instant::now() + FLUSH_TIMEOUT;
        let mut state = self.state.lock();
        while let Some(deadline) = state.writing_since.map(|since| end.min(since + STALL_TIMEOUT))
            && Instant::now() < deadline
        {
            self.is_written.wait_until(&mut state, deadline);
        }
    }

    /// Writes the lines to `out`. Once it has caught up, it passes the number of dropped lines to `report`, which may
    /// push a line.
    pub(crate) fn write_to(&self, mut out: impl Write, report: impl Fn(u64)) -> ! {
        let mut state = self.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.len();
                state.writing_since = Some(Instant::now());
                MutexGuard::unlocked(&mut state, || write(&mut out, &line));
            } else if state.dropped > 0 {
                let dropped = mem::take(&mut state.dropped);
                MutexGuard::unlocked(&mut state, || report(dropped));
            } else {
                state.writing_since = None;
                state.is_behind = false;
                self.is_written.notify_all();
                self.has_lines.wait(&mut state);
            }
        }
    }
}

/// Writes a whole line, or counts it as lost, for example on a full disk.
pub(crate) fn write(out: &mut impl Write, mut line: &[u8]) {
    while !line.is_empty() {
        match out.write(line) {
            Ok(written @ 1..) => line = line.get(written..).unwrap_or_default(),
            // Another process that shares the pipe can have made it non-blocking.
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                thread::sleep(Duration::from_millis(10));
            }
            Ok(0) | Err(_) => return failures::count(DROPPED),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, BufRead, BufReader, PipeReader},
        sync::Arc,
    };

    use super::*;

    /// Returns a backlog that writes to a pipe, with three times as many numbered lines as it has room for.
    fn overfilled() -> (Arc<Backlog>, PipeReader, usize) {
        let (reader, writer) = io::pipe().unwrap();
        let backlog = Arc::new(Backlog::default());
        let shared = Arc::clone(&backlog);
        thread::spawn(move || {
            shared.write_to(writer, |dropped| shared.push(format!("dropped {dropped}\n").as_bytes()));
        });
        let count = 3 * CAPACITY / 1000;
        (0..count).for_each(|number| backlog.push(format!("{number:0999}\n").as_bytes()));
        (backlog, reader, count)
    }

    #[test]
    fn a_reader_that_comes_back_gets_the_newest_lines_and_the_number_of_the_others() {
        let (_backlog, reader, count) = overfilled();

        let mut numbers: Vec<usize> = Vec::new();
        let dropped = BufReader::new(reader).lines().map(Result::unwrap).find_map(|line| {
            numbers.extend(line.parse::<usize>());
            line.strip_prefix("dropped ")?.parse::<usize>().ok()
        });

        assert!(numbers.is_sorted() && numbers.last() == Some(&(count - 1)));
        assert_eq!(dropped, Some(count - numbers.len()));
        assert!(failures::counted(DROPPED) >= (count - numbers.len()) as u64);
    }

    #[test]
    fn a_reader_that_has_stopped_costs_bounded_memory_and_holds_up_no_flush() {
        let (backlog, _reader, _) = overfilled();

        backlog.flush();

        let waiting: usize = backlog.state.lock().lines.iter().map(Vec::len).sum();
        assert!((1..=CAPACITY).contains(&waiting), "{waiting}");
    }

    #[test]
    fn a_flush_waits_for_a_slow_reader() {
        struct Slow(Arc<Mutex<Vec<u8>>>);
        impl Write for Slow {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                thread::sleep(2 * LINE_TIMEOUT);
                self.0.lock().write(bytes)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let written = Arc::new(Mutex::new(Vec::new()));
        let backlog = Arc::new(Backlog::default());
        let (shared, slow) = (Arc::clone(&backlog), Slow(Arc::clone(&written)));
        thread::spawn(move || {
            shared.write_to(slow, drop);
        });
        backlog.push(b"one\n");
        backlog.push(b"two\n");

        backlog.flush();

        assert_eq!(*written.lock(), b"one\ntwo\n");
    }
}
