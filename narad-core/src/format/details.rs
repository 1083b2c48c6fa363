//! The files `consumer.details-0` and `consumer.details-1`: delivery counts, delivery times, key order and dead
//! letters.
//!
//! The content is opaque to the engine. The format only verifies its integrity.

use super::crc::{crc32c, crc32c_append};

const MAGIC: [u8; 8] = *b"NADT\x01\0\0\0";
const CRC_AT: usize = 24;
const HEADER_LEN: usize = 28;

/// Whole details at the start of one of the two files, or changes behind them with the same sequence.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DetailsRecord {
    /// The sequence number. If both files are valid, the higher one wins.
    pub sequence: u64,
    /// The details, as they were given.
    pub content: Vec<u8>,
}

impl DetailsRecord {
    /// Returns how many bytes the record takes in its file.
    pub fn encoded_len(&self) -> usize {
        HEADER_LEN + self.content.len()
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&self.sequence.to_le_bytes());
        bytes.extend_from_slice(&(self.content.len() as u64).to_le_bytes());
        let crc = crc32c_append(crc32c(&bytes), &self.content);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.extend_from_slice(&self.content);
        bytes
    }

    /// Decodes a file. It may be longer than its record. `None` if it holds no valid one.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_LEN>()?;
        let fixed = header.first_chunk::<CRC_AT>()?;
        let rest_of_header = fixed.strip_prefix(&MAGIC)?;
        let sequence = u64::from_le_bytes(*rest_of_header.first_chunk()?);
        let len = u64::from_le_bytes(*rest_of_header.last_chunk()?);
        let content = rest.get(..usize::try_from(len).ok()?)?;
        let crc = u32::from_le_bytes(*header.last_chunk()?);
        (crc32c_append(crc32c(fixed), content) == crc).then(|| Self { sequence, content: content.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fm_01_details_round_trip_and_every_damage_is_noticed() {
        let record = DetailsRecord { sequence: 0x0102, content: b"abc".to_vec() };

        let bytes = record.encode();

        assert!(bytes.starts_with(b"NADT\x01\0\0\0\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\0"), "{bytes:x?}");
        let longer = [&bytes[..], b"rest of an earlier record"].concat();
        assert_eq!(DetailsRecord::decode(&longer), Some(record));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(DetailsRecord::decode(&damaged), None, "byte {at}");
            assert_eq!(DetailsRecord::decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
