//! Reads text as people save it, and prepares text from users for a terminal.
//!
//! Editors and shells on Windows write a byte order mark (BOM), UTF-16 or CRLF. Every text file of a user passes through
//! this module, so that all of these give the same result as plain UTF-8. Never use it for a payload.

use std::{
    borrow::Cow,
    fs,
    io::{self, BufRead, Read},
    path::Path,
};

use zeroize::Zeroizing;

const BOM: &[u8] = b"\xEF\xBB\xBF";
/// How many bytes are read at a time.
const CHUNK: usize = 64 << 10;

/// Reads a whole text file. See [`read`].
///
/// # Errors
/// Those of [`read`], or the file cannot be opened.
#[expect(
    clippy::disallowed_methods,
    reason = "a user's file is not in the data directory, and may be a pipe"
)]
pub fn read_file(path: &Path, limit: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    read(fs::File::open(path)?, limit)
}

/// Reads a whole text. Converts UTF-16 to UTF-8, removes the BOM from the start of each line, and ends lines with `\n`.
/// Other bytes stay as they are, so the result can be invalid UTF-8: see [`as_str`].
///
/// # Errors
/// `FileTooLarge` if `input` has more than `limit` bytes; the rest is not read. `InvalidData` for damaged UTF-16.
pub fn read(input: impl Read, limit: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    // A buffer that grows would leave copies of keys in memory.
    let mut saved = Zeroizing::new(Vec::with_capacity(limit.min(CHUNK) + 1));
    input.take((limit as u64).saturating_add(1)).read_to_end(&mut saved)?;
    if saved.len() > limit {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {limit} bytes")));
    }
    let mut converted = Zeroizing::new(Vec::new());
    let utf8: &[u8] = match to_utf8(&saved)? {
        Cow::Borrowed(utf8) => utf8,
        Cow::Owned(utf8) => {
            *converted = utf8;
            &converted
        }
    };
    let mut text = Zeroizing::new(Vec::with_capacity(utf8.len()));
    for line in utf8.split_inclusive(|byte| *byte == b'\n') {
        // Classic Mac OS ends a line with a carriage return alone.
        text.extend(trim_line(line).iter().map(|&byte| if byte == b'\r' { b'\n' } else { byte }));
        if line.ends_with(b"\n") {
            text.push(b'\n');
        }
    }
    Ok(text)
}

/// Returns `text` as a string.
///
/// # Errors
/// `InvalidData` names the first line that is not UTF-8, and does not quote it.
pub fn as_str(text: &[u8]) -> io::Result<&str> {
    str::from_utf8(text).map_err(|error| {
        let line = text.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() + 1;
        invalid(format!("line {line} is neither UTF-8 nor UTF-16: save it as UTF-8"))
    })
}

/// Converts UTF-16 to UTF-8, and removes the BOM at the start. Changes nothing else, and does not copy UTF-8.
///
/// # Errors
/// `InvalidData` for damaged UTF-16, and for UTF-32.
pub fn to_utf8(saved: &[u8]) -> io::Result<Cow<'_, [u8]>> {
    let (encoding, mark) = Encoding::of(saved)?;
    let rest = saved.get(mark..).unwrap_or_default();
    let Encoding::Utf16(unit) = encoding else { return Ok(Cow::Borrowed(rest)) };
    let mut utf8 = Vec::with_capacity(rest.len() / 2);
    if convert(rest, unit, &mut utf8) < rest.len() { Err(damaged()) } else { Ok(Cow::Owned(utf8)) }
}

/// Returns a line without its line end and without a BOM. Files that were joined have a BOM on later lines too.
pub fn trim_line(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.strip_prefix(BOM) {
        line = rest;
    }
    while let [rest @ .., b'\r' | b'\n'] = line {
        line = rest;
    }
    line
}

/// Returns true if a terminal could take `character` for a command, a line break or a change of direction.
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns `text` as one line that is safe on a terminal: control characters become escapes such as `\n` and `\u{1b}`.
pub fn escaped(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_control) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    Cow::Owned(shown)
}

/// Does what [`to_utf8`] does for a stream of any length. It never waits for more input than the next line needs.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    /// `None` until the first bytes have arrived.
    encoding: Option<Encoding>,
    /// Bytes that were read and are not converted yet.
    pending: Zeroizing<Vec<u8>>,
    ready: Zeroizing<Vec<u8>>,
    /// How many bytes of `ready` the caller has consumed.
    consumed: usize,
}

impl<R: Read> Reader<R> {
    /// Creates a reader of `input`. Reads nothing yet.
    pub fn new(input: R) -> Self {
        Self {
            input,
            encoding: None,
            pending: Zeroizing::default(),
            ready: Zeroizing::default(),
            consumed: 0,
        }
    }

    /// Adds input to `pending`. Returns false at the end of the input.
    fn read_more(&mut self) -> io::Result<bool> {
        let before = self.pending.len();
        self.pending.resize(before + CHUNK, 0);
        let read = self.input.read(self.pending.get_mut(before..).unwrap_or_default());
        self.pending.truncate(before + *read.as_ref().unwrap_or(&0));
        Ok(read? > 0)
    }

    fn encoding(&mut self) -> io::Result<Encoding> {
        if let Some(encoding) = self.encoding {
            return Ok(encoding);
        }
        while self.pending.len() < TELLING && !self.pending.contains(&b'\n') && self.read_more()? {}
        let (encoding, mark) = Encoding::of(&self.pending)?;
        self.pending.drain(..mark);
        Ok(*self.encoding.insert(encoding))
    }
}

impl<R: Read> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed >= self.ready.len() {
            self.ready.clear();
            self.consumed = 0;
            match self.encoding()? {
                Encoding::Utf8 => std::mem::swap(&mut self.ready, &mut self.pending),
                Encoding::Utf16(unit) => {
                    let converted = convert(&self.pending, unit, &mut self.ready);
                    self.pending.drain(..converted);
                }
            }
            // A character has at most four bytes, so more input cannot complete what is left.
            if self.ready.is_empty() && (self.pending.len() >= 4 || !self.read_more()?) {
                return if self.pending.is_empty() { Ok(&[]) } else { Err(damaged()) };
            }
        }
        Ok(self.ready.get(self.consumed..).unwrap_or_default())
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

/// How many bytes at the start of a text tell its encoding.
const TELLING: usize = 8;

#[derive(Debug, Clone, Copy)]
enum Encoding {
    Utf8,
    /// With the function that reads a code unit in the text's byte order.
    Utf16(fn([u8; 2]) -> u16),
}

impl Encoding {
    /// Returns the encoding of a text that begins with `start`, and the length of its BOM.
    fn of(start: &[u8]) -> io::Result<(Self, usize)> {
        // UTF-16 without a BOM is recognised if it begins with Latin-1: every other byte is zero.
        let is_latin = |unit: fn([u8; 2]) -> u16| {
            let (units, _) = start.as_chunks();
            let is_text =
                |pair: &[u8; 2]| matches!(unit(*pair), 0x09 | 0x0A | 0x0D | 0x20..=0x7E | 0xA0..=0xFF);
            units.len() >= 2 && units.iter().take(TELLING / 2).all(is_text)
        };
        Ok(match start {
            [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => {
                return Err(invalid("it is UTF-32: save it as UTF-8".to_owned()));
            }
            [0xEF, 0xBB, 0xBF, ..] => (Self::Utf8, BOM.len()),
            [0xFF, 0xFE, ..] => (Self::Utf16(u16::from_le_bytes), 2),
            [0xFE, 0xFF, ..] => (Self::Utf16(u16::from_be_bytes), 2),
            _ if is_latin(u16::from_le_bytes) => (Self::Utf16(u16::from_le_bytes), 0),
            _ if is_latin(u16::from_be_bytes) => (Self::Utf16(u16::from_be_bytes), 0),
            _ => (Self::Utf8, 0),
        })
    }
}

/// Appends `utf16` to `utf8`, up to the first character that is invalid or incomplete. Returns the bytes that it used.
fn convert(utf16: &[u8], unit: fn([u8; 2]) -> u16, utf8: &mut Vec<u8>) -> usize {
    let mut used = 0;
    for character in char::decode_utf16(utf16.as_chunks().0.iter().copied().map(unit)).map_while(Result::ok) {
        utf8.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        used += 2 * character.len_utf16();
    }
    used
}

fn damaged() -> io::Error {
    invalid("it begins as UTF-16, but has an invalid or incomplete character".to_owned())
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "name = größe 😀\n\nnext\n";

    /// Returns `text` in each encoding, with and without a BOM.
    fn forms(text: &str) -> Vec<Vec<u8>> {
        let encodings = |text: String| {
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        };
        [text.to_owned(), format!("\u{feff}{text}")].into_iter().flat_map(encodings).collect()
    }

    /// Gives one byte with each read.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    #[test]
    fn every_way_to_save_a_text_gives_the_same_text() {
        for line_end in ["\n", "\r\n", "\r\r\n", "\n\u{feff}"] {
            for saved in forms(&CLEAN.replace('\n', line_end)) {
                assert_eq!(as_str(&read(&*saved, 100).unwrap()).unwrap(), CLEAN, "{saved:?}");
            }
        }
        assert_eq!(*read(&b"a\rb"[..], 3).unwrap(), b"a\nb");
    }

    #[test]
    fn a_stream_is_converted_however_it_is_cut() {
        let long = CLEAN.repeat(10_000);
        for (short, saved) in forms(CLEAN).into_iter().zip(forms(&long)) {
            assert_eq!(io::read_to_string(Reader::new(Trickle(&short))).unwrap(), CLEAN);
            assert!(io::read_to_string(Reader::new(&*saved)).unwrap() == long);
        }
    }

    #[test]
    fn a_short_line_does_not_wait_for_the_next() {
        struct Silent;
        impl Read for Silent {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("this read would wait")
            }
        }
        assert_eq!(Reader::new(b"a\n".chain(Silent)).lines().next().unwrap().unwrap(), "a");
    }

    #[test]
    fn other_bytes_stay_as_they_are() {
        for bytes in [&b""[..], b"a\0", b"a\0b\0c\n", b"\xFF\x00\xFE", b"caf\xE9"] {
            assert_eq!(to_utf8(bytes).unwrap(), bytes);
        }
    }

    #[test]
    fn errors_name_the_cause() {
        assert_eq!(read(io::repeat(b'x'), 10).unwrap_err().to_string(), "it has more than 10 bytes");
        assert!(as_str(b"a\ncaf\xE9").unwrap_err().to_string().starts_with("line 2 is neither UTF-8"));
        for (saved, cause) in [
            (&b"\xFF\xFEa\0b"[..], "UTF-16"),
            (b"\xFF\xFE\0\xD8a\0b\0", "UTF-16"),
            (b"\xFF\xFE\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(to_utf8(saved).unwrap_err().to_string().contains(cause));
            assert!(io::read_to_string(Reader::new(saved)).unwrap_err().to_string().contains(cause));
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escaped("a\x1b[2J\n\u{9b}\u{202e}ö"), "a\\u{1b}[2J\\n\\u{9b}\\u{202e}ö");
    }
}
