//! The receipt handle. It has all that a delete needs, so it works at every node and after a restart.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use md5::{Digest, Md5};
use narad_broker::{Delivery, Offset, PartitionId, Receipt, Record, Topic};

use crate::fault::{BAD_HANDLE, Result};

/// What a receipt handle says.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Handle {
    pub(crate) receipt: Receipt,
    pub(crate) received_at_ms: i64,
    fingerprint: u64,
}

impl Handle {
    pub(crate) fn of(delivery: &Delivery, now_ms: i64) -> Self {
        Self { receipt: delivery.receipt, received_at_ms: now_ms, fingerprint: fingerprint(&delivery.record) }
    }

    /// Returns true if `record` is the message that was received. After a restore, its offset can have another one.
    pub(crate) fn is_for(&self, record: &Record) -> bool {
        self.fingerprint == fingerprint(record)
    }

    pub(crate) fn text(&self, topic: &Topic) -> String {
        let Receipt { partition, offset, nonce } = self.receipt;
        let numbers = [
            topic.id.get(),
            partition.0.into(),
            offset.get(),
            nonce,
            self.received_at_ms.cast_unsigned(),
            self.fingerprint,
        ];
        // The first byte is 1, so that no handle begins with a dash, which a command line takes for a flag.
        URL_SAFE_NO_PAD.encode([&[1], numbers.map(u64::to_be_bytes).as_flattened()].concat())
    }

    /// Reads a handle that was given out for `topic`.
    pub(crate) fn parse(text: &str, topic: &Topic) -> Result<Self> {
        let parse = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (numbers, []) = bytes.strip_prefix(&[1])?.as_chunks() else { return None };
            let [id, partition, offset, nonce, received_at_ms, fingerprint] =
                <[[u8; 8]; 6]>::try_from(numbers).ok()?.map(u64::from_be_bytes);
            let partition =
                u32::try_from(partition).ok().filter(|&number| number < topic.settings.partitions)?;
            let receipt = Receipt { partition: PartitionId(partition), offset: Offset::new(offset)?, nonce };
            (id == topic.id.get()).then_some(Self {
                receipt,
                received_at_ms: received_at_ms.cast_signed(),
                fingerprint,
            })
        };
        parse().ok_or_else(|| {
            BAD_HANDLE.says(format!("The input receipt handle \"{text}\" is not a valid receipt handle."))
        })
    }
}

/// Another message at the same offset was committed at another time.
fn fingerprint(record: &Record) -> u64 {
    let start = record.payload.get(..32).unwrap_or(&record.payload);
    let digest = Md5::new().chain_update(record.committed_at_ms.to_be_bytes()).chain_update(start).finalize();
    u128::from_be_bytes(digest.into()) as u64
}
