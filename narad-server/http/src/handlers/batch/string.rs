//! Finds the end of a JSON string whose only escape is `\"`, as in JSON that is sent as a string.
//!
//! Parsers stop at each escape. This checks a whole block at once, with vector instructions.

use wide::u8x32;

const BLOCK: usize = 32;

/// Splits `json` after the string that it begins with. Returns `None` if it begins with anything else, if the string is
/// invalid or has another escape, or if it ends after the last whole block.
#[inline]
pub(super) fn split(json: &str) -> Option<(&str, &str)> {
    // The same bytes twice, one place apart.
    let (previous, content) = (json.as_bytes(), json.strip_prefix('"')?.as_bytes());
    let blocks = previous.as_chunks().0.iter().zip(content.as_chunks().0);
    let (block, stops) = blocks.map(stops).enumerate().find(|&(_, stops)| stops != 0)?;
    let stop = block * BLOCK + stops.trailing_zeros() as usize;
    json.split_at_checked(stop + 2).filter(|(string, _)| string.ends_with('"'))
}

/// Sets a bit for each control character, closing quote, and second byte of any escape but `\"`.
#[inline]
fn stops((&previous, &block): (&[u8; BLOCK], &[u8; BLOCK])) -> u32 {
    let (previous, block) = (u8x32::from_array(previous), u8x32::from_array(block));
    let is = |bytes: u8x32, byte| bytes.simd_eq(u8x32::splat(byte));
    let is_control = is(block & u8x32::splat(!0x1f), 0);
    (is_control | (is(previous, b'\\') ^ is(block, b'"'))).to_bitmask()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_piece_is_judged_the_same_at_any_place_of_a_block() {
        let taken = ["", " ", "é", "\x7f", r#"\""#, r#"\"\""#].map(|piece| (piece, true));
        let refused = ["\0", "\x1f", r"\\", r#"\\\""#, r"\n", r"\x", r"\é"].map(|piece| (piece, false));
        for (piece, is_taken) in [&taken[..], &refused].concat() {
            for (before, after) in (0..3 * BLOCK).flat_map(|before| [(before, 0), (before, 2 * BLOCK)]) {
                let string = format!("\"{}{piece}{}\"", "a".repeat(before), "a".repeat(after));
                for rest in [&*" ".repeat(BLOCK), &r#","b""#.repeat(BLOCK)] {
                    let json = format!("{string}{rest}");

                    assert_eq!(split(&json), is_taken.then_some((&*string, rest)), "{json}");
                }
            }
        }
    }

    #[test]
    fn only_a_whole_string_is_taken() {
        for json in ["", "\"", r#""a"#, r#""a\"#, r#""a\""#, r#"["a"]"#] {
            assert_eq!(split(json), None, "{json}");
            assert_eq!(split(&format!("{json}{}", " ".repeat(BLOCK))), None, "{json}");
        }
    }
}
