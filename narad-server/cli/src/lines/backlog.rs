//! The lines that were read and are not settled yet, in the order of the input.

use std::time::Duration;

use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::{Source, batch::Envelope, source::Line, spool::Spool};

/// How many lines the reading thread may be ahead.
const READ_AHEAD: usize = 64;
/// How long a line of a pipe waits for further ones.
const LINGER: Duration = Duration::from_millis(5);
/// No line is added to a body of this many bytes. With one more line, it is still far below a broker's limit.
const FULL: usize = 1 << 20;

pub(super) struct Backlog<'a> {
    envelope: &'a Envelope,
    input: mpsc::Receiver<Line>,
    /// True for a file, whose next line is always worth waiting for.
    is_file: bool,
    lines: Vec<Line>,
    /// The size of `lines` as the body of a batch.
    bytes: usize,
}

impl<'a> Backlog<'a> {
    pub(super) fn new(source: Source, envelope: &'a Envelope, spool: Spool) -> Self {
        // Devices and pipes have no length, and the files of `/proc` have 0.
        let is_file = source.len().is_some_and(|len| len > 0);
        Self { envelope, input: source.into_lines(READ_AHEAD, spool), is_file, lines: Vec::new(), bytes: 0 }
    }

    /// Returns the oldest lines, at most `most`. Returns none only at the end of the input. Cancelling it loses no line.
    pub(super) async fn oldest(&mut self, most: usize) -> &[Line] {
        let mut due = None;
        while self.lines.len() < most && self.bytes < FULL {
            let line = if self.lines.is_empty() || self.is_file {
                self.input.recv().await
            } else {
                let due = *due.get_or_insert_with(|| Instant::now() + LINGER);
                timeout_at(due, self.input.recv()).await.unwrap_or_default()
            };
            let Some(line) = line else { break };
            self.bytes += size_of(self.envelope, &line);
            self.lines.push(line);
        }
        self.lines.get(..most).unwrap_or(&self.lines)
    }

    /// Removes the `count` oldest lines.
    pub(super) fn take(&mut self, count: usize) -> Vec<Line> {
        let lines: Vec<Line> = self.lines.drain(..count.min(self.lines.len())).collect();
        self.bytes -= lines.iter().map(|line| size_of(self.envelope, line)).sum::<usize>();
        lines
    }
}

fn size_of(envelope: &Envelope, line: &Line) -> usize {
    line.payload().map_or(0, |payload| envelope.size_of(payload))
}
