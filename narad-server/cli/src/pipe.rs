//! Gives messages to the reader of a pipe, and finds out which of them it has read.
//!
//! The pipe holds one message at a time. Most programs read all that is there into a buffer, which is lost when they end.

use std::{
    io,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{FileType, fstat},
    io::{Errno, ioctl_fionread},
};

use crate::{client::Message, output::Output, style::Style};

/// No event says that a pipe is empty. A reader that waits on another core empties it within this time, which is shorter
/// than any sleep.
const SPIN: Duration = Duration::from_micros(50);
/// The longest pause between two looks at the pipe.
const LONGEST_PAUSE: Duration = Duration::from_millis(20);
/// How long the reader may take for the message in the pipe after a signal.
const GRACE: Duration = Duration::from_secs(2);

/// Returns true if standard output is a pipe.
pub(super) fn is_stdout() -> bool {
    fstat(io::stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo)
}

/// Writes each message once the one before it was read. Returns how many were read. That is less than all after an
/// error, or if the command `is_stopping`.
pub(super) fn hand_over(
    batch: &[Message],
    style: Style,
    out: &mut Output,
    is_stopping: impl Fn() -> bool,
) -> (usize, io::Result<()>) {
    for (index, message) in batch.iter().enumerate() {
        if is_stopping() {
            return (index, Ok(()));
        }
        let written = style.write(message, out).and_then(|()| out.flush());
        match written.and_then(|()| wait_until_empty(&is_stopping)) {
            Ok(true) => {}
            unread => return (index, unread.map(drop)),
        }
    }
    (batch.len(), Ok(()))
}

/// Returns false if the command stops first.
///
/// # Errors
/// `BrokenPipe` if the reader has ended and left bytes in the pipe.
fn wait_until_empty(is_stopping: impl Fn() -> bool) -> io::Result<bool> {
    let stdout = io::stdout();
    let begun = Instant::now();
    let mut stopping_since = None;
    let mut is_closed = false;
    while ioctl_fionread(&stdout)? > 0 {
        if is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let waited = begun.elapsed();
        if waited < SPIN {
            continue;
        }
        if is_stopping() && stopping_since.get_or_insert_with(Instant::now).elapsed() >= GRACE {
            return Ok(false);
        }
        // The pause grows with the wait, so a slow reader costs few looks and a fast one hardly waits.
        let pause = Timespec::try_from((waited / 4).min(LONGEST_PAUSE)).map_err(io::Error::other)?;
        // Without requested events, the system reports only errors and hang-ups.
        match poll(&mut [PollFd::new(&stdout, PollFlags::empty())], Some(&pause)) {
            Ok(events) => is_closed = events > 0,
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(true)
}
