//! Fuzzes the format of the state files `consumer.details-0` and `consumer.details-1`.

use bolero::check;
use narad_core::internal::DetailsRecord;

use crate::inputs::{drawn, fixed_bytes};

/// Magic, sequence, length and CRC.
const HEADER: usize = 28;

#[test]
fn fuzz_details() {
    let target = |input: &[u8]| {
        check_decoding(input);
        // Any input is content. The first bytes of it say what is damaged.
        let sequence = u64::from(input.first().copied().unwrap_or_default());
        let record = DetailsRecord { sequence, content: input.to_vec() };
        let mut bytes = record.encode();
        assert_eq!(DetailsRecord::decode(&bytes).as_ref(), Some(&record));
        check_decoding(&[&bytes[..], input].concat());
        let Some((at, bits)) = input.first().zip(input.get(1)).filter(|(_, bits)| **bits != 0) else {
            return;
        };
        let at = usize::from(*at) % bytes.len();
        bytes[at] ^= bits;
        assert_eq!(DetailsRecord::decode(&bytes), None, "byte {at} is damaged");
    };
    fixed_bytes(512, target);
    check!().with_iterations(drawn()).with_max_len(512).for_each(target);
}

fn check_decoding(bytes: &[u8]) {
    let mut decoded = None;
    let used = allocation_counter::measure(|| decoded = DetailsRecord::decode(bytes));
    assert!(used.bytes_max <= bytes.len() as u64, "{} bytes for {}", used.bytes_max, bytes.len());
    if let Some(record) = decoded {
        assert_eq!(record.encode(), bytes[..HEADER + record.content.len()]);
    }
}
