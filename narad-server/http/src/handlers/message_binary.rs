//! Encodes a list of messages in the binary form. It never looks into a payload.

use std::io::{self, Write};

use bytes::BufMut;

use super::{message_json::Object, message_list::RunEnd};
use crate::requests::form::{NULL, flags};

const MAGIC: &[u8] = b"NRM1";
/// The size of what comes before the first message.
pub(super) const HEAD_BYTES: usize = 17;
/// A handle has three numbers and two colons.
const LONGEST_HANDLE: usize = 10 + 20 + 20 + 2;

/// Fills in the first [`HEAD_BYTES`] of a body that has `count` messages after them.
pub(super) fn fill_head(mut body: &mut [u8], count: usize, end: Option<RunEnd>) {
    body.put_slice(MAGIC);
    body.put_u32(count as u32);
    body.put_i64(end.map_or(-1, |end| end.next.get().cast_signed()));
    body.put_u8(end.is_some_and(|end| end.is_compacted).into());
}

/// Appends a message.
pub(super) fn write(
    &Object { partition, record, lease, .. }: &Object<'_>,
    body: &mut Vec<u8>,
) -> io::Result<()> {
    body.put_u32(partition.0);
    body.put_u64(record.offset.get());
    body.put_i64(record.committed_at_ms);
    body.put_u32(lease.map_or(0, |lease| lease.deliveries));
    let mut handle = [0; LONGEST_HANDLE];
    let mut unused = handle.as_mut_slice();
    if let Some(lease) = lease {
        write!(unused, "{}", lease.receipt)?;
    }
    let length = LONGEST_HANDLE - unused.len();
    put_sized(body, handle.get(..length));

    let flag = |is_empty, flag| if is_empty { 0 } else { flag };
    body.put_u8(flag(record.key.is_empty(), flags::KEY) | flag(record.headers.is_empty(), flags::HEADERS));
    if !record.key.is_empty() {
        put_sized(body, Some(&record.key));
    }
    if !record.headers.is_empty() {
        body.put_u32(record.headers.iter().count() as u32);
        for (name, value) in record.headers.iter() {
            put_sized(body, Some(name.as_bytes()));
            put_sized(body, value);
        }
    }
    put_sized(body, (!record.null_payload).then_some(&record.payload));
    Ok(())
}

/// Appends a part of a record with its length. No frame has room for 4 GiB.
fn put_sized(body: &mut Vec<u8>, bytes: Option<&[u8]>) {
    body.put_u32(bytes.map_or(NULL, |bytes| bytes.len() as u32));
    body.extend_from_slice(bytes.unwrap_or_default());
}
