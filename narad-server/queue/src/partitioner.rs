//! Chooses the partition of a message, both for produced messages and for copies from a parent topic.

use narad_core::identity::PartitionId;

/// Returns the partition of a key: 32-bit FNV-1a, modulo the number of partitions. This must never change: other
/// engines that write this format place keys the same way.
pub fn of_key(key: &[u8], partitions: u32) -> PartitionId {
    let hash =
        key.iter().fold(0x811C_9DC5_u32, |hash, &byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    PartitionId(hash.checked_rem(partitions).unwrap_or(0))
}

/// Returns a hash that distinguishes keys within a partition: 64-bit FNV-1a. Saved queue state contains it, so it must
/// never change.
pub fn hash(key: &[u8]) -> u64 {
    let step = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
    key.iter().fold(0xCBF2_9CE4_8422_2325_u64, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_fnv_1a() {
        let hash = |key: &str| of_key(key.as_bytes(), u32::MAX).0;
        assert_eq!(hash(""), 0x811C_9DC5);
        assert_eq!(hash("a"), 0xE40C_292C);
        assert_eq!(hash("foobar"), 0xBF9C_F968);
        assert_eq!(of_key(b"foobar", 3), PartitionId(0xBF9C_F968 % 3));
        assert_eq!(of_key(b"foobar", 0), PartitionId(0));
        assert_eq!(super::hash(b"foobar"), 0x8594_4171_F739_67E8);
    }
}
