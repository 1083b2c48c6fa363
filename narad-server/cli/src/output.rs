//! Writes results to standard output, as text for people or as one JSON object per line, and problems to standard
//! error.
//!
//! All other modules print through this one. A failed write is an error and never a panic, so that `narad sub t | head`
//! ends quietly. Text can come from other users, so only `raw_line` lets control characters reach a terminal.

use std::{
    fmt::{Display, Write as _},
    io::{self, BufWriter, IsTerminal, Write},
    path::Path,
};

use comfy_table::{CellAlignment, Table, presets::NOTHING};
use indicatif::{ProgressBar, ProgressStyle};
use narad_core::internal::text::{escaped, is_control};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
};
use serde::Serialize;

/// The format of the results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Text for people.
    Human,
    /// For programs: one JSON object per line.
    Json,
}

/// Writes a command's results.
pub struct Output {
    format: Format,
    terminal: bool,
    stdout: Box<dyn Write>,
}

impl Output {
    /// Creates an output to standard output. It is buffered until [`flush`](Self::flush).
    pub fn stdout(format: Format) -> Self {
        let stdout = io::stdout();
        let terminal = stdout.is_terminal();
        Self { format, terminal, stdout: Box::new(BufWriter::with_capacity(64 << 10, stdout.lock())) }
    }

    /// Returns true if the results are written as JSON.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Returns true if standard output is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Writes a line of text. Control characters are escaped, except newline and tab.
    pub fn line(&mut self, text: impl Display) -> io::Result<()> {
        writeln!(self.stdout, "{}", printable(text.to_string().as_bytes()))
    }

    /// Writes one JSON object on its own line.
    pub fn object(&mut self, value: &impl Serialize) -> io::Result<()> {
        let mut json = serde_json::to_string(value)?;
        // Embedded JSON, such as a schema, can have line breaks between its tokens.
        if json.contains('\n') || json.contains('\r') {
            json = json.replace(['\n', '\r'], " ");
        }
        self.json_text(&json)
    }

    /// Writes a result in the output's format: `object` as JSON, or `text` for people.
    pub fn result(&mut self, object: &impl Serialize, text: impl Display) -> io::Result<()> {
        if self.is_json() { self.object(object) } else { self.line(text) }
    }

    /// Writes one JSON object for each item, or a [`table`] with the `row` of each.
    pub(crate) fn list<T: Serialize, const N: usize>(
        &mut self,
        items: &[T],
        names: [&str; N],
        numeric: [bool; N],
        row: impl Fn(&T) -> [String; N],
    ) -> io::Result<()> {
        if self.is_json() {
            return items.iter().try_for_each(|item| self.object(item));
        }
        self.line(table(names, numeric, &Vec::from_iter(items.iter().map(row))))
    }

    /// Writes valid JSON. On a terminal, control characters become JSON escapes, which does not change its value.
    pub(crate) fn json_text(&mut self, json: &str) -> io::Result<()> {
        if self.terminal {
            writeln!(self.stdout, "{}", printable_json(json))
        } else {
            self.raw_line(json.as_bytes())
        }
    }

    /// Writes `bytes` unchanged, then a newline.
    pub(crate) fn raw_line(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)?;
        self.stdout.write_all(b"\n")
    }

    /// Hands everything written so far to the operating system.
    pub fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }

    /// Reports a problem on standard error, in the output's format.
    pub fn complain(&self, problem: impl Display) {
        complain(self.format, problem);
    }

    /// Writes a remark to standard error, unless the format is JSON.
    pub fn remark(&self, text: impl Display) {
        if self.format == Format::Human {
            // If standard error is closed, the message is lost.
            let _ = writeln!(io::stderr(), "{}", printable(text.to_string().as_bytes()));
        }
    }
}

/// Resolves when the reader of standard output is gone, for example when `head` has ended. Never resolves if the system
/// cannot tell. The first poll starts a thread that watches standard output.
pub(crate) async fn stdout_closed() {
    let (tell, told) = tokio::sync::oneshot::channel();
    let watch = move || {
        let stdout = io::stdout();
        loop {
            // Without requested events, the system reports only errors and hang-ups.
            let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
            match poll(&mut watched, None) {
                Ok(_) if watched.iter().any(|one| !one.revents().is_empty()) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
        // The command may have ended.
        let _ = tell.send(());
    };
    let watching = std::thread::Builder::new().name("stdout".to_owned()).spawn(watch).is_ok();
    if !watching || told.await.is_err() {
        std::future::pending().await
    }
}

/// Returns true if a write to standard output would have to wait for its reader.
pub(crate) fn is_stdout_full() -> bool {
    let stdout = io::stdout();
    let at_once = rustix::event::Timespec { tv_sec: 0, tv_nsec: 0 };
    poll(&mut [PollFd::new(&stdout, PollFlags::OUT)], Some(&at_once)) == Ok(0)
}

/// Returns the program's name: `narad`, or the file name of a custom broker.
pub fn program() -> String {
    let called =
        std::env::args_os().next().and_then(|path| Some(Path::new(&path).file_stem()?.to_str()?.to_owned()));
    called.unwrap_or_else(|| "narad".to_owned())
}

/// Reports a problem on standard error: `narad: ...`, or `{"error": ...}` as JSON.
pub fn complain(format: Format, problem: impl Display) {
    // If standard error is closed, the message is lost.
    let _ = writeln!(io::stderr(), "{}", complaint(format, problem));
}

/// Returns the line that [`complain`] writes.
pub fn complaint(format: Format, problem: impl Display) -> String {
    match format {
        Format::Human => printable(format!("{}: {problem}", program()).as_bytes()),
        Format::Json => printable_json(&serde_json::json!({ "error": problem.to_string() }).to_string()),
    }
}

/// Formats rows as a table under column names. The columns marked in `numeric` are aligned to the right.
/// Control characters in a cell are escaped, so that each row is one line.
pub fn table<const N: usize>(names: [&str; N], numeric: [bool; N], rows: &[[String; N]]) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(names);
    table.add_rows(rows.iter().map(|row| row.iter().map(|cell| escaped(cell))));
    for (column, is_numeric) in table.column_iter_mut().zip(numeric) {
        let alignment = if is_numeric { CellAlignment::Right } else { CellAlignment::Left };
        column.set_padding((0, 2)).set_cell_alignment(alignment);
    }
    table.trim_fmt()
}

/// Converts `bytes` to text that is safe to print to a terminal. Control characters are escaped, except newline and
/// tab.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for character in String::from_utf8_lossy(bytes).chars() {
        match character {
            '\n' | '\t' => text.push(character),
            control if is_control(control) => text.extend(control.escape_default()),
            other => text.push(other),
        }
    }
    text
}

/// Like [`printable`], but the result is JSON with the same value.
fn printable_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            // These three can only stand between tokens.
            '\r' => {}
            '\n' | '\t' => text.push(character),
            // Writing to a string cannot fail.
            control if is_control(control) => _ = write!(text, "\\u{:04x}", u32::from(control)),
            other => text.push(other),
        }
    }
    text
}

/// Formats a cell of a table that may have no value.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a cell with a count. The broker's field `exact` beside it is false for an upper bound.
pub(crate) fn count_cell(count: Option<u64>, exact: Option<bool>) -> String {
    or_dash(count.map(|count| format!("{}{count}", at_most(exact))))
}

/// Returns the words before a count that is not `exact`.
pub(crate) fn at_most(exact: Option<bool>) -> &'static str {
    if exact == Some(false) { "at most " } else { "" }
}

/// Returns the words before a sum that may lack parts, and may have parts that are too high.
pub(crate) fn bound_of_sum(is_complete: bool, exact: Option<bool>) -> &'static str {
    match (is_complete, exact) {
        (true, _) => at_most(exact),
        (false, Some(false)) => "about ",
        (false, _) => "at least ",
    }
}

/// Creates a progress bar on standard error, for `len` steps if that is known. Only a terminal shows it.
pub(crate) fn progress(len: Option<u64>, template: &str) -> ProgressBar {
    // An invalid template would only change how the bar looks.
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    len.map_or_else(ProgressBar::new_spinner, ProgressBar::new).with_style(style)
}

/// Formats a number of bytes in a suitable unit: `512 B`, `1.5 MiB`.
pub fn human_bytes(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_aligns_names_left_and_numbers_right() {
        let rows = [["orders".into(), "3".into()], ["x".into(), "108".into()]];
        assert_eq!(
            table(["TOPIC", "N"], [false, true], &rows),
            "TOPIC     N\norders    3\nx       108",
            "no blanks at the ends of lines"
        );
    }

    #[test]
    fn control_characters_do_not_reach_a_terminal() {
        assert_eq!(printable(b"a\x1b[2Jb\tc\n"), "a\\u{1b}[2Jb\tc\n");
        assert_eq!(printable("größe".as_bytes()), "größe");
    }

    #[test]
    fn json_on_a_terminal_keeps_its_value() {
        assert_eq!(printable_json("[\r\n\"\u{9b}2J\u{202e}\"]"), "[\n\"\\u009b2J\\u202e\"]");
    }
}
