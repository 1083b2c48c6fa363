//! The receipt handle, which a consumer presents to settle a lease.

use std::{fmt, str::FromStr};

use narad_core::{format::Offset, identity::PartitionId};
use smallvec::SmallVec;

/// The leases assigned to one consumer. Most consumers take one, which then needs no allocation.
pub(super) type Grants = SmallVec<Receipt, 1>;

/// Identifies one lease: `partition:offset:nonce`, three decimal numbers.
///
/// Each lease has a new random nonce. So a handle from before a crash, an expiry or a recreated topic never matches
/// another consumer's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Receipt {
    /// The partition of the record.
    pub partition: PartitionId,
    /// The record's offset.
    pub offset: Offset,
    /// Distinguishes this lease from others of the same record.
    pub nonce: u64,
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Cheaper than `write!`, and each delivery has a receipt.
        let mut digits = itoa::Buffer::new();
        f.write_str(digits.format(self.partition.0))?;
        f.write_str(":")?;
        f.write_str(digits.format(self.offset.get()))?;
        f.write_str(":")?;
        f.write_str(digits.format(self.nonce))
    }
}

/// The text is not a receipt handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a receipt handle of the form partition:offset:nonce")]
pub struct ReceiptError;

impl FromStr for Receipt {
    type Err = ReceiptError;

    /// Accepts exactly what `Display` writes: no signs, leading zeros or white space.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split(':');
        let (Some(partition), Some(offset), Some(nonce), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(ReceiptError);
        };
        Ok(Self {
            partition: PartitionId(number(partition)?),
            offset: Offset::new(number(offset)?).ok_or(ReceiptError)?,
            nonce: number(nonce)?,
        })
    }
}

/// Parses a number. The standard parser accepts `+7` and `007` too, but a handle has one spelling.
fn number<N: FromStr>(text: &str) -> Result<N, ReceiptError> {
    let has_one_spelling = text == "0" || text.starts_with(|first| matches!(first, '1'..='9'));
    has_one_spelling.then(|| text.parse().ok()).flatten().ok_or(ReceiptError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_has_one_spelling() {
        let receipt = Receipt { partition: PartitionId(3), offset: Offset::MAX, nonce: 0xAB };
        assert_eq!(receipt.to_string(), "3:9223372036854775807:171");
        assert_eq!(receipt.to_string().parse(), Ok(receipt));
        let largest = Receipt { nonce: u64::MAX, ..receipt };
        assert_eq!(largest.to_string().parse(), Ok(largest));
        for bad in [
            "",
            "3",
            "3:4",
            "3:4:",
            ":4:171",
            "3:4:ab",
            "3:4:171:",
            "-1:4:171",
            "+3:4:171",
            "03:4:171",
            "3: 4:171",
            "3:4:0171",
            "3:4:+171",
            "3:9223372036854775808:171",
            "3:4:18446744073709551616",
            "4294967296:4:171",
        ] {
            assert_eq!(bad.parse::<Receipt>(), Err(ReceiptError), "{bad}");
        }
    }
}
