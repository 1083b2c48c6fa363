//! Writes a text in the ways that editors and shells save it.

/// Returns `text` as it is, with a byte order mark, with CRLF, among empty lines, and in UTF-16.
pub fn forms(text: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    vec![
        text.into(),
        format!("\u{feff}{text}").into(),
        format!("\r\n{}\r\n\r\n", text.replace('\n', "\r\n\r\n")).into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}
