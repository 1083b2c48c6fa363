//! Finds the end of a JSON string whose only escape is `\"`, as in JSON that is sent as a string.
//!
//! Parsers stop at each escape. This checks a whole block without a branch, so the compiler can use vector instructions.

const BLOCK: usize = 32;

/// Splits `json` after the string that it begins with. Returns `None` if it begins with anything else, or if the string
/// is invalid or has another escape.
pub(super) fn split(json: &str) -> Option<(&str, &str)> {
    // The same bytes twice, one place apart.
    let (previous, content) = (json.as_bytes(), json.strip_prefix('"')?.as_bytes());
    let blocks = previous.as_chunks::<BLOCK>().0.iter().zip(content.as_chunks::<BLOCK>().0);
    let without_stop = blocks.take_while(|&(previous, block)| {
        !previous.iter().zip(block).fold(false, |found, pair| found | is_stop(pair))
    });
    let skipped = without_stop.count() * BLOCK;
    let stop = skipped + previous.iter().zip(content).skip(skipped).position(is_stop)?;
    json.split_at_checked(stop + 2).filter(|(string, _)| string.ends_with('"'))
}

/// Returns true for a control character, the closing quote, and the second byte of any escape but `\"`.
fn is_stop((&previous, &byte): (&u8, &u8)) -> bool {
    (byte < b' ') | ((previous == b'\\') != (byte == b'"'))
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
                for rest in ["", &r#","b""#.repeat(BLOCK)] {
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
        }
    }
}
