//! CRCs of arbitrary ranges of a buffer, each in constant time.
//!
//! A scan after damage may have to check a frame at every position. If each check read the whole payload, a message
//! full of plausible headers would make the scan quadratic. With the CRC of every prefix stored, a range costs a few
//! table look-ups: `crc(A ‖ B) = shift(crc(A), |B|) ^ crc(B)`, where the shift is linear over GF(2). The shift can also
//! be inverted. That gives the CRC that a damaged header must have had, without reading its payload for each guess.

use std::sync::LazyLock;

use super::{pages::Pages, window::WALK_CHUNK};
use crate::format::crc32c_append;

/// Distance between stored prefix CRCs.
const STEP: usize = 512;
const _: () = assert!(WALK_CHUNK.is_multiple_of(STEP));
/// Ranges up to this length are computed directly, which is faster.
const DIRECT: usize = 2 * STEP;

/// Castagnoli, reflected.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// A linear map on CRC values: the image of each of the 32 bits.
type Matrix = [u32; 32];

/// `SHIFTS[k]` shifts a CRC over 2^k zero bytes.
static SHIFTS: LazyLock<[Matrix; 40]> = LazyLock::new(|| {
    // Shifts a CRC over one zero bit, in the reflected representation.
    powers(std::array::from_fn(|bit| if bit == 0 { POLYNOMIAL } else { 1 << (bit - 1) }))
});

/// `UNSHIFTS[k]` is the inverse of `SHIFTS[k]`.
static UNSHIFTS: LazyLock<[Matrix; 40]> = LazyLock::new(|| {
    powers(std::array::from_fn(|bit| if bit == 31 { POLYNOMIAL << 1 | 1 } else { 1 << (bit + 1) }))
});

/// Turns the map for one bit into the maps for 2^k bytes.
fn powers(mut matrix: Matrix) -> [Matrix; 40] {
    let mut shifts = [[0; 32]; 40];
    for _ in 0..3 {
        matrix = square(&matrix);
    }
    for shift in &mut shifts {
        *shift = matrix;
        matrix = square(&matrix);
    }
    shifts
}

fn apply(matrix: &Matrix, value: u32) -> u32 {
    matrix.iter().enumerate().filter(|(bit, _)| value >> bit & 1 == 1).fold(0, |sum, (_, row)| sum ^ row)
}

fn square(matrix: &Matrix) -> Matrix {
    matrix.map(|row| apply(matrix, row))
}

/// Shifts `crc` over `len` zero bytes, or back over them with the inverse table.
fn shift(table: &[Matrix; 40], mut crc: u32, len: usize) -> u32 {
    for (k, matrix) in table.iter().enumerate() {
        if len >> k & 1 == 1 {
            crc = apply(matrix, crc);
        }
    }
    crc
}

/// The CRCs of the prefixes of a buffer.
#[derive(Debug)]
pub(crate) struct PrefixCrcs(Vec<u32>);

impl PrefixCrcs {
    /// Computes them in one pass over `bytes`. `look` sees each chunk of that pass, with its position.
    pub(super) fn of(bytes: &Pages, mut look: impl FnMut(usize, &[u8])) -> Self {
        let mut crc = 0;
        let mut prefixes = vec![0];
        for range in bytes.chunks() {
            bytes.with(range.clone(), |chunk| {
                for block in chunk.as_chunks::<STEP>().0 {
                    crc = crc32c_append(crc, block);
                    prefixes.push(crc);
                }
                look(range.start, chunk);
            });
        }
        Self(prefixes)
    }

    /// Returns `crc32c_append(seed, bytes[from..to])`. `bytes` must be the buffer that this was made from. `None` if
    /// out of range.
    pub(super) fn append(&self, seed: u32, bytes: &Pages, from: usize, to: usize) -> Option<u32> {
        let len = to.checked_sub(from)?;
        if len <= DIRECT {
            return bytes.with(from..to, |range| crc32c_append(seed, range));
        }
        let (until, before) = (self.prefix(bytes, to)?, self.prefix(bytes, from)?);
        Some(shift(&SHIFTS, seed ^ before, len) ^ until)
    }

    /// Returns the seed for which [`append`](Self::append) over the range gives `crc`; `None` if out of range.
    pub(super) fn seed_for(&self, crc: u32, bytes: &Pages, from: usize, to: usize) -> Option<u32> {
        let len = to.checked_sub(from)?;
        let (until, before) = (self.prefix(bytes, to)?, self.prefix(bytes, from)?);
        Some(shift(&UNSHIFTS, crc ^ until, len) ^ before)
    }

    fn prefix(&self, bytes: &Pages, end: usize) -> Option<u32> {
        let block = end / STEP;
        let crc = *self.0.get(block)?;
        bytes.with(block * STEP..end, |rest| crc32c_append(crc, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_agree_with_the_direct_sum() {
        let bytes: Vec<u8> = (0..10_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        let pages = Pages::of(&bytes);
        let prefixes = PrefixCrcs::of(&pages, |_, _| ());
        for (from, to) in
            [(0, 0), (0, 10_000), (1, 1500), (511, 9_999), (512, 2048), (3_000, 3_100), (9_999, 10_000)]
        {
            for seed in [0, 1, 0xDEAD_BEEF] {
                let direct = crc32c::crc32c_append(seed, &bytes[from..to]);
                assert_eq!(prefixes.append(seed, &pages, from, to), Some(direct), "{from}..{to}");
                assert_eq!(prefixes.seed_for(direct, &pages, from, to), Some(seed), "{from}..{to}");
            }
        }
        assert_eq!(prefixes.append(0, &pages, 0, 10_001), None);
    }
}
