//! Marks half of a character, which a program with UTF-16 strings sends when it cuts a text inside an emoji.
//!
//! A `String` cannot hold such a surrogate. It becomes U+FFFF, which SQS refuses too, so that only its own message fails.

const MARK: &str = "\u{FFFF}";
const ESCAPED_MARK: &[u8] = br"\uffff";

/// Marks the surrogates that are encoded like characters of UTF-8.
pub(super) fn mark_encoded(text: &mut [u8]) {
    for start in 0..text.len() {
        if let Some(found @ [0xED, 0xA0..=0xBF, 0x80..=0xBF]) = text.get_mut(start..start + MARK.len()) {
            found.copy_from_slice(MARK.as_bytes());
        }
    }
}

/// Returns a JSON document in which each surrogate without its other half is marked.
pub(super) fn mark_in_json(mut json: &[u8]) -> Vec<u8> {
    let mut marked = Vec::with_capacity(json.len());
    while let Some(&first) = json.first() {
        let (length, is_lone) = match escape(json) {
            Some((0xD800..=0xDBFF, next)) if matches!(escape(next), Some((0xDC00..=0xDFFF, _))) => {
                (2 * ESCAPED_MARK.len(), false)
            }
            Some((0xD800..=0xDFFF, _)) => (ESCAPED_MARK.len(), true),
            _ if first == b'\\' => (2, false),
            _ => (1, false),
        };
        let (part, rest) = json.split_at_checked(length).unwrap_or((json, &[]));
        marked.extend_from_slice(if is_lone { ESCAPED_MARK } else { part });
        json = rest;
    }
    mark_encoded(&mut marked);
    marked
}

/// Returns the code unit of the escape that `json` begins with, and what follows it.
fn escape(json: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = json.strip_prefix(br"\u")?.split_at_checked(4)?;
    Some((u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?, rest))
}
