//! The file `fanout-<child>.offset`: the cursor of a child topic in one partition of its parent.

use serde::Deserialize;

use super::{Offset, crc::crc32c};

/// Bytes of the file: more than any cursor needs, and within one sector. The length is constant, so that overwriting
/// the file in place replaces the old cursor completely or not at all.
pub const FANOUT_CURSOR_LEN: usize = 64;

/// A child topic's read position in one partition of its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FanoutCursor {
    /// The attachment that the cursor belongs to. It is not valid for any other one.
    pub epoch: u64,
    /// Everything below this offset was copied.
    pub next: Offset,
}

/// The file of releases up to 388f939d: JSON without a checksum.
#[derive(Deserialize)]
struct Unchecked {
    epoch: String,
    next_offset: u64,
}

/// Encodes the file: one line with the epoch, the offset and their checksum, padded with white space.
pub fn encode_fanout_cursor(cursor: FanoutCursor) -> [u8; FANOUT_CURSOR_LEN] {
    let FanoutCursor { epoch, next } = cursor;
    let fields = format!("{epoch:016x} {next}");
    let line = format!("{fields} {:08x}", crc32c(fields.as_bytes()));
    let mut bytes = [b' '; FANOUT_CURSOR_LEN];
    for (to, from) in bytes.iter_mut().zip(line.bytes()) {
        *to = from;
    }
    if let Some(last) = bytes.last_mut() {
        *last = b'\n';
    }
    bytes
}

/// Decodes the file. Returns `None` unless it holds exactly one cursor.
pub fn decode_fanout_cursor(bytes: &[u8]) -> Option<FanoutCursor> {
    decode_line(bytes).or_else(|| decode_unchecked(bytes))
}

fn decode_line(bytes: &[u8]) -> Option<FanoutCursor> {
    let mut fields = str::from_utf8(bytes).ok()?.split(' ');
    let epoch = u64::from_str_radix(fields.next()?, 16).ok()?;
    let next = Offset::new(fields.next()?.parse().ok()?)?;
    Some(FanoutCursor { epoch, next }).filter(|cursor| encode_fanout_cursor(*cursor) == bytes)
}

fn decode_unchecked(bytes: &[u8]) -> Option<FanoutCursor> {
    let stored: Unchecked = serde_json::from_slice(bytes).ok()?;
    let digits = stored.epoch.len() == 16 && stored.epoch.bytes().all(|byte| byte.is_ascii_hexdigit());
    let epoch = u64::from_str_radix(&stored.epoch, 16).ok().filter(|_| digits)?;
    Some(FanoutCursor { epoch, next: Offset::new(stored.next_offset)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_written_as_documented_and_reads_back() {
        let cursor = FanoutCursor { epoch: 0x1f, next: Offset::from(7) };
        let bytes = encode_fanout_cursor(cursor);
        let text = std::str::from_utf8(&bytes).unwrap();
        assert_eq!(text.trim_end(), format!("000000000000001f 7 {:08x}", crc32c(b"000000000000001f 7")));
        assert_eq!(decode_fanout_cursor(&bytes), Some(cursor));
        assert_eq!(decode_fanout_cursor(br#"{"epoch":"000000000000001f","next_offset":7}  "#), Some(cursor));
        let longest = FanoutCursor { epoch: u64::MAX, next: Offset::new(i64::MAX as u64).unwrap() };
        assert_eq!(decode_fanout_cursor(&encode_fanout_cursor(longest)), Some(longest));
    }

    #[test]
    fn each_flipped_bit_of_a_cursor_is_noticed() {
        for bit in 0..8 * FANOUT_CURSOR_LEN {
            let mut bytes = encode_fanout_cursor(FanoutCursor { epoch: 0x1f, next: Offset::from(120) });
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_fanout_cursor(&bytes), None, "bit {bit}");
        }
    }

    #[test]
    fn what_is_no_cursor_says_nothing() {
        let bytes = encode_fanout_cursor(FanoutCursor { epoch: 1, next: Offset::ZERO });
        for len in 0..40 {
            assert_eq!(decode_fanout_cursor(&bytes[..len]), None, "{len} bytes");
        }
        for text in [
            r#"{"epoch":"1","next_offset":7}"#,
            r#"{"epoch":"+00000000000001f","next_offset":7}"#,
            r#"{"epoch":"000000000000001f","next_offset":-7}"#,
            r#"{"epoch":"000000000000001f","next_offset":9223372036854775808}"#,
            r#"{"epoch":"000000000000001f"}"#,
            "[]",
        ] {
            assert_eq!(decode_fanout_cursor(text.as_bytes()), None, "{text}");
        }
        assert_eq!(decode_fanout_cursor(&[0; FANOUT_CURSOR_LEN]), None);
    }
}
