//! CRC-32C (Castagnoli), the checksum of everything on disk. Only this module chooses the implementation.

/// Returns the checksum of `bytes`.
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// Continues the checksum `crc` over `bytes`.
pub(crate) fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(all(feature = "crc-fast", target_arch = "x86_64"))]
    if wide::is_faster(bytes.len()) {
        return wide::append(crc, bytes);
    }
    crc32c::crc32c_append(crc, bytes)
}

/// The crate `crc-fast`, where `benches/crc.rs` shows that it is faster than `crc32c`.
#[cfg(all(feature = "crc-fast", target_arch = "x86_64"))]
mod wide {
    use crc_fast::{CrcAlgorithm, Digest};

    /// Below this length, both crates take a few nanoseconds.
    const SHORTEST: usize = 256;
    const SHORTEST_WITHOUT_VPCLMULQDQ: usize = 4 << 10;

    pub(super) fn is_faster(len: usize) -> bool {
        len >= SHORTEST
            && is_x86_feature_detected!("avx512vl")
            && (len >= SHORTEST_WITHOUT_VPCLMULQDQ || is_x86_feature_detected!("vpclmulqdq"))
    }

    pub(super) fn append(crc: u32, bytes: &[u8]) -> u32 {
        // The digest's state is the checksum before its final step, which inverts every bit.
        let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
        digest.update(bytes);
        // The value has 32 bits, so the cast loses nothing.
        digest.finalize() as u32
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The definition of the checksum, which shares no code with either crate.
    fn bit_by_bit(crc: u32, bytes: &[u8]) -> u32 {
        let step = |crc: u32, _| (crc >> 1) ^ (0x82F6_3B78 * (crc & 1));
        !bytes.iter().fold(!crc, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))
    }

    #[test]
    fn fm_01_the_check_value_of_the_catalogue() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(b""), 0);
        assert_eq!(crc32c_append(0xE306_9283, b""), 0xE306_9283);
    }

    /// Covers every length up to several steps of the widest loop, with every remainder, at every alignment.
    #[test]
    fn every_short_length_at_every_alignment_agrees_with_another_implementation() {
        let bytes: Vec<u8> = (0..1700u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 19) as u8).collect();
        for len in 0..1600 {
            let part = &bytes[len % 64..][..len];
            assert_eq!(crc32c(part), bit_by_bit(0, part), "{len} bytes");
            assert_eq!(crc32c_append(7, part), bit_by_bit(7, part), "{len} bytes");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn it_agrees_with_another_implementation_whatever_the_bytes_the_splits_and_the_seed(
            bytes in prop::collection::vec(any::<u8>(), 0..100_000),
            splits in prop::collection::vec(any::<prop::sample::Index>(), 0..4),
            seed: u32,
        ) {
            prop_assert_eq!(crc32c(&bytes), bit_by_bit(0, &bytes));
            let expected = bit_by_bit(seed, &bytes);
            let mut ends: Vec<usize> = splits.iter().map(|split| split.index(bytes.len() + 1)).collect();
            ends.extend([0, bytes.len()]);
            ends.sort_unstable();
            let found = ends.windows(2).fold(seed, |crc, part| crc32c_append(crc, &bytes[part[0]..part[1]]));
            prop_assert_eq!(found, expected, "split at {:?}", ends);
        }
    }
}
