//! Reads text as people save it, and prepares text from users for a terminal. Never use it for a payload.

use std::{
    borrow::Cow,
    fs,
    io::{self, Read},
    path::Path,
};

use zeroize::Zeroizing;

const BOM: &[u8] = b"\xEF\xBB\xBF";
/// Room for any file with keys.
const USUAL_BYTES: usize = 64 << 10;

/// Reads a whole text file. See [`read`].
///
/// # Errors
/// Those of [`read`], or the file cannot be opened.
#[expect(
    clippy::disallowed_methods,
    reason = "a user's file is not in the data directory, and may be a pipe"
)]
pub fn read_file(path: &Path, limit: usize) -> io::Result<Zeroizing<String>> {
    read(fs::File::open(path)?, limit)
}

/// Reads and [decodes](decode) a whole text, in memory that is wiped.
///
/// # Errors
/// `FileTooLarge` if `input` has more than `limit` bytes; the rest is not read. Those of [`decode`].
pub fn read(input: impl Read, limit: usize) -> io::Result<Zeroizing<String>> {
    // A buffer that grows would leave copies of keys in memory.
    let mut saved = Zeroizing::new(Vec::with_capacity(limit.min(USUAL_BYTES) + 1));
    input.take((limit as u64).saturating_add(1)).read_to_end(&mut saved)?;
    if saved.len() > limit {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {limit} bytes")));
    }
    Ok(Zeroizing::new(decode(&saved)?.into_owned()))
}

/// Decodes UTF-8, or the encoding that a byte order mark names. Does not copy UTF-8.
///
/// # Errors
/// `InvalidData` for other bytes, and for a zero, which is no text. It names the line, and does not quote it.
pub fn decode(saved: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(saved);
    if is_damaged || text.contains('\0') {
        let line = text.split(['\0', '\u{fffd}']).next().unwrap_or_default().split('\n').count();
        let reason =
            format!("line {line} is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(text)
}

/// Returns a line without its line end and without a byte order mark. `$(cat FILE)` keeps both in a variable.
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

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "name = größe 😀\n\nnext\n";

    #[test]
    fn every_encoding_with_a_mark_gives_the_same_text() {
        let marked = format!("\u{feff}{CLEAN}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<_>>();

        for saved in [CLEAN.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(*read(&*saved, 100).unwrap(), CLEAN, "{saved:?}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        assert_eq!(read(io::repeat(b'x'), 10).unwrap_err().to_string(), "it has more than 10 bytes");
        for (saved, line) in [
            (&b"a\ncaf\xE9"[..], 2),
            (b"a\0b\0", 1),
            (b"\xFF\xFEa\0b", 1),
            (b"\xFF\xFE\0\xD8a\0b\0", 1),
            (b"\xFF\xFE\0\0a\0\0\0", 1),
        ] {
            let error = decode(saved).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line} is neither UTF-8 nor UTF-16")), "{error}");
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escaped("a\x1b[2J\n\u{9b}\u{202e}ö"), "a\\u{1b}[2J\\n\\u{9b}\\u{202e}ö");
    }
}
