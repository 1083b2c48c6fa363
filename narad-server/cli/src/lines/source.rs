//! Reads lines from a file or standard input, in a thread that stays only a few lines ahead.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
    thread,
};

use bytes::Bytes;
use encoding_rs_io::DecodeReaderBytes;
use narad_core::internal::text;
use tokio::sync::mpsc;

use super::{
    MAX_MESSAGE,
    spool::{Spool, Spooled},
};
use crate::error::CliError;

/// How much of a line above the limit is skipped to reach the next line. An input with a longer line is given up.
const MAX_SKIPPED: u64 = 64 << 20;
/// Room for a byte order mark and a line end, which do not count against the limit.
const AROUND_LINE: u64 = 8;

/// A line of the input. Lines are numbered from 1.
#[derive(Debug)]
pub(super) enum Line {
    /// A line without its newline; may be empty.
    Message { number: u64, payload: Bytes },
    /// A line longer than any broker accepts. It is `spooled` if failed lines are saved.
    TooLong { number: u64, bytes: u64, spooled: Option<Spooled> },
    /// The input could not be read further.
    Failed(CliError),
}

impl Line {
    /// Returns the message to send, if the line has one.
    pub(super) fn payload(&self) -> Option<&Bytes> {
        match self {
            Self::Message { payload, .. } if !payload.is_empty() => Some(payload),
            _ => None,
        }
    }
}

/// An open input.
pub(crate) struct Source {
    name: String,
    len: Option<u64>,
    input: Box<dyn Read + Send>,
    /// True if every byte of a line but its newline belongs to the message.
    raw: bool,
}

impl Source {
    /// See [`open_input`].
    pub(crate) fn open(path: &Path, raw: bool) -> Result<Self, CliError> {
        let input = open_input(path).map_err(|source| input_error(path, source))?;
        let file = path.metadata().ok().filter(|found| found.is_file() && path != Path::new("-"));
        Ok(Self { name: input_name(path), len: file.map(|file| file.len()), input, raw })
    }

    /// Returns the input's length in bytes, if it is known in advance.
    pub(super) fn len(&self) -> Option<u64> {
        self.len
    }

    /// Reads the lines in a thread, at most `ahead` lines in advance.
    ///
    /// The command does not wait for this thread, because it may hang in a read of standard input.
    pub(super) fn into_lines(self, ahead: usize, mut spool: Spool) -> mpsc::Receiver<Line> {
        let (sender, receiver) = mpsc::channel(ahead.max(1));
        thread::spawn(move || {
            let failed = |source| Line::Failed(CliError::Input { name: self.name.clone(), source });
            let opened: io::Result<(Box<dyn BufRead>, _)> = if self.raw {
                Ok((Box::new(BufReader::with_capacity(256 << 10, self.input)), Ends::Raw))
            } else {
                open_text(self.input)
            };
            let (mut input, ends) = match opened {
                Ok(opened) => opened,
                Err(source) => return drop(sender.blocking_send(failed(source))),
            };
            let mut number = 0;
            loop {
                number += 1;
                let line = match read_line(&mut input, MAX_MESSAGE, ends, &mut spool) {
                    Ok(None) => return,
                    Ok(Some(ReadLine::Whole(payload))) => Line::Message { number, payload: payload.into() },
                    Ok(Some(ReadLine::TooLong(bytes))) => {
                        Line::TooLong { number, bytes, spooled: spool.end_line() }
                    }
                    Err(source) => failed(source),
                };
                let last = matches!(line, Line::Failed(_));
                if sender.blocking_send(line).is_err() || last {
                    return;
                }
            }
        });
        receiver
    }
}

/// Opens a file, or standard input for `-`.
pub(crate) fn open_input(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    Ok(if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) })
}

/// Creates the error for an input at `path`.
pub(crate) fn input_error(path: &Path, source: io::Error) -> CliError {
    CliError::Input { name: input_name(path), source }
}

pub(crate) fn input_name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}

#[derive(Debug, PartialEq, Eq)]
enum ReadLine {
    Whole(Vec<u8>),
    TooLong(u64),
}

/// How the lines of an input end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ends {
    /// With a newline, and every other byte belongs to the message.
    Raw,
    /// With this byte, in text.
    Text(u8),
    /// With this byte, in text that was UTF-16. The decoder has put U+FFFD where it was damaged.
    Utf16(u8),
}

/// Returns the input as UTF-8, and whether it was UTF-16 with a byte order mark.
pub(crate) fn decoded(input: impl Read + 'static) -> io::Result<(Box<dyn BufRead>, bool)> {
    let mut input = BufReader::with_capacity(64 << 10, input);
    // These bytes are never in UTF-8. The decoder would wait for three, which the first line of a pipe may not have.
    if !matches!(input.fill_buf()?, [0xFE | 0xFF, ..]) {
        return Ok((Box::new(input), false));
    }
    Ok((Box::new(BufReader::new(DecodeReaderBytes::new(input))), true))
}

/// Fails if [`decoded`] has replaced a damaged character in `line`.
pub(crate) fn check_utf16(line: &[u8]) -> io::Result<()> {
    if str::from_utf8(line).is_ok_and(|line| line.contains(char::REPLACEMENT_CHARACTER)) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "its UTF-16 has an invalid or incomplete character",
        ));
    }
    Ok(())
}

/// Returns the input as UTF-8, and how its lines end. Classic Mac OS ends them with a carriage return alone. In a text
/// that has newlines, one inside a line belongs to the message.
fn open_text(input: impl Read + 'static) -> io::Result<(Box<dyn BufRead>, Ends)> {
    let (mut input, is_utf16) = decoded(input)?;
    let mut first = Vec::new();
    input.by_ref().take(MAX_MESSAGE as u64 + AROUND_LINE).read_until(b'\n', &mut first)?;
    let end = if !first.ends_with(b"\n") && first.contains(&b'\r') { b'\r' } else { b'\n' };
    Ok((
        Box::new(io::Cursor::new(first).chain(input)),
        if is_utf16 { Ends::Utf16(end) } else { Ends::Text(end) },
    ))
}

/// Returns the next line without its line end, or `None` at the end. Keeps about `limit` bytes at most: a longer
/// line goes to `spool`.
fn read_line(
    input: &mut impl BufRead,
    limit: usize,
    ends: Ends,
    spool: &mut Spool,
) -> io::Result<Option<ReadLine>> {
    let end = if let Ends::Text(end) | Ends::Utf16(end) = ends { end } else { b'\n' };
    let mut read = Vec::new();
    let mut start = input.by_ref().take(limit as u64 + AROUND_LINE);
    if start.read_until(end, &mut read)? == 0 {
        return Ok(None);
    }
    if start.limit() == 0 && !read.ends_with(&[end]) {
        spool.add(&read)?;
        return Ok(Some(ReadLine::TooLong(read.len() as u64 + skip_line(input, limit, end, spool)?)));
    }
    let raw = ends == Ends::Raw;
    let line = if raw { read.strip_suffix(b"\n").unwrap_or(&read) } else { text::trim_line(&read) };
    if !raw && line.contains(&0) {
        let reason = "a line has a zero byte, as UTF-16 without a byte order mark has: save it as UTF-8, or keep its bytes with --raw";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    if matches!(ends, Ends::Utf16(_)) {
        check_utf16(line)?;
    }
    Ok(Some(if line.len() > limit {
        spool.add(line)?;
        ReadLine::TooLong(line.len() as u64)
    } else {
        ReadLine::Whole(line.to_vec())
    }))
}

/// Moves the rest of a line to `spool`. Returns its length without the byte `end`.
fn skip_line(input: &mut impl BufRead, limit: usize, end: u8, spool: &mut Spool) -> io::Result<u64> {
    let (mut skipped, mut part) = (0, Vec::new());
    while skipped < MAX_SKIPPED {
        part.clear();
        let len = input.by_ref().take(64 << 10).read_until(end, &mut part)? as u64;
        spool.add(part.strip_suffix(&[end]).unwrap_or(&part))?;
        if len == 0 || part.ends_with(&[end]) {
            return Ok(skipped + len.saturating_sub(1));
        }
        skipped += len;
    }
    let reason = format!("a line has more than {MAX_SKIPPED} bytes; a message has at most {limit}");
    Err(io::Error::new(io::ErrorKind::FileTooLarge, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(mut input: &[u8], limit: usize) -> Vec<ReadLine> {
        std::iter::from_fn(|| read_line(&mut input, limit, Ends::Raw, &mut Spool::beside(None)).unwrap())
            .collect()
    }

    #[test]
    fn a_line_is_everything_before_its_newline() {
        let whole = |text: &[u8]| ReadLine::Whole(text.to_vec());
        assert_eq!(
            lines(b"a\r\n\n \xFF\nlast", 9),
            [whole(b"a\r"), whole(b""), whole(b" \xFF"), whole(b"last")]
        );
        assert_eq!(lines(b"a\n", 9), [whole(b"a")]);
        assert_eq!(lines(b"", 9), []);
    }

    #[test]
    fn a_line_above_the_limit_is_read_past() {
        let whole = |text: &[u8]| ReadLine::Whole(text.to_vec());
        assert_eq!(
            lines(b"abc\nabcd\nabcdef\nx", 3),
            [whole(b"abc"), ReadLine::TooLong(4), ReadLine::TooLong(6), whole(b"x")]
        );
        assert_eq!(lines(b"abcdef", 3), [ReadLine::TooLong(6)]);
    }

    #[test]
    fn a_mark_and_a_line_end_do_not_count_against_the_limit() {
        let mut input = &b"\xEF\xBB\xBFabc\r\n0123456789abcdef\nx"[..];
        let mut next =
            || read_line(&mut input, 3, Ends::Text(b'\n'), &mut Spool::beside(None)).unwrap().unwrap();
        assert_eq!(
            [next(), next(), next()],
            [ReadLine::Whole(b"abc".to_vec()), ReadLine::TooLong(16), ReadLine::Whole(b"x".to_vec())]
        );
    }

    #[test]
    fn damaged_utf16_is_refused_and_a_replacement_character_in_utf8_is_not() {
        let first = |saved: &'static [u8]| {
            let (mut input, ends) = open_text(saved).unwrap();
            read_line(&mut input, 9, ends, &mut Spool::beside(None))
        };
        for damaged in [&b"\xFF\xFEa\0\0\xD8b\0\n\0"[..], b"\xFF\xFEa\0b"] {
            assert!(first(damaged).unwrap_err().to_string().contains("UTF-16"));
        }
        assert_eq!(first("\u{fffd}".as_bytes()).unwrap(), Some(ReadLine::Whole("\u{fffd}".into())));
    }

    #[test]
    fn a_line_without_an_end_is_given_up() {
        let error = read_line(
            &mut BufReader::new(io::repeat(0)),
            MAX_MESSAGE,
            Ends::Text(b'\n'),
            &mut Spool::beside(None),
        )
        .unwrap_err();
        assert!(error.to_string().contains("at most 1048576"), "{error}");
    }
}
