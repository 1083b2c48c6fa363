//! Fuzzes the formats of the state files `consumer.ahead`, `consumer.offset` and `hwm`.

use bolero::check;
use narad_core::{
    format::Offset,
    internal::{
        AHEAD_SLOT_LEN, AheadRecord, AheadSlots, decode_consumer_offset, decode_watermark,
        encode_consumer_offset, encode_watermark,
    },
};
use narad_fuzz::golden::GOLDEN;

use crate::inputs::{drawn, fixed_bytes};

const HEADER: usize = 36;

#[test]
fn fuzz_ahead() {
    for (name, bytes) in GOLDEN.iter().flat_map(|golden| &golden.files) {
        if !name.ends_with(".log") {
            check_position(bytes);
            check_slots(bytes);
        }
    }
    let target = |input: &[u8]| {
        check_position(input);
        check_position(input.get(..8).unwrap_or_default());
        check_slots(input);
        check_slots(&made_valid(input));
        check_encoding(input);
    };
    fixed_bytes(3 * AHEAD_SLOT_LEN, target);
    check!().with_iterations(drawn()).with_max_len(3 * AHEAD_SLOT_LEN).for_each(target);
}

fn check_position(bytes: &[u8]) {
    if let Some(watermark) = decode_watermark(bytes) {
        assert!(encode_watermark(watermark).starts_with(bytes));
    }
    if let Some(frontier) = decode_consumer_offset(bytes) {
        assert!(encode_consumer_offset(frontier).starts_with(bytes));
    }
    if ![8, 12].contains(&bytes.len()) {
        assert_eq!((decode_watermark(bytes), decode_consumer_offset(bytes)), (None, None));
    }
}

/// Turns any input into a valid slot, by adding the magic, a length that fits and a CRC.
fn made_valid(input: &[u8]) -> Vec<u8> {
    let mut slot = input.get(..input.len().min(AHEAD_SLOT_LEN)).unwrap_or_default().to_vec();
    slot.resize(slot.len().max(HEADER), 0);
    let payload = (slot.len() - HEADER) as u32;
    slot[..8].copy_from_slice(b"NAAH\x01\0\0\0");
    slot[28..32].copy_from_slice(&payload.to_le_bytes());
    // The number of values matches the number of bytes that end one.
    if slot[8] & 1 == 0 {
        let count = slot[HEADER..].iter().filter(|byte| **byte < 0x80).count() as u32;
        slot[24..28].copy_from_slice(&count.to_le_bytes());
    }
    if slot[8] & 2 == 0 {
        slot[20..24].fill(0);
    }
    let crc = crc32c(&[&slot[..32], &slot[HEADER..]].concat());
    slot[32..36].copy_from_slice(&crc.to_le_bytes());
    slot
}

/// Computes the CRC bit by bit.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82F6_3B78 & (crc & 1).wrapping_neg()))
    })
}

fn check_slots(bytes: &[u8]) {
    let mut slots = AheadSlots::default();
    let used = allocation_counter::measure(|| slots = AheadSlots::decode(bytes));
    // A settled offset takes at least one byte of the slot and eight bytes of memory. A growing list can take more than
    // twice that.
    assert!(used.bytes_max <= 256 + 64 * AHEAD_SLOT_LEN as u64, "{} bytes", used.bytes_max);
    for (slot, record) in bytes.chunks(AHEAD_SLOT_LEN).zip(&slots.0) {
        if let Some(record) = record {
            check_record(slot, record);
        }
    }
    let newest = slots.newest().map(|(_, record)| record.sequence);
    assert_eq!(newest, slots.0.iter().flatten().map(|record| record.sequence).max());
}

fn check_record(slot: &[u8], record: &AheadRecord) {
    assert!(record.acked.is_sorted_by(|a, b| a < b), "ascending");
    assert!(record.acked.iter().all(|offset| Some(*offset) > record.frontier), "above the frontier");
    let (again, kept) = record.encode();
    assert_eq!(kept, record.acked.len());
    assert_eq!(AheadRecord::decode(&again).as_ref(), Some(record));
    let length = |slot: &[u8]| HEADER + u32::from_le_bytes(slot[28..32].try_into().unwrap()) as usize;
    assert!(length(&again) <= length(slot), "the shortest numbers are written");
    if length(&again) == length(slot) {
        assert_eq!(again[..length(slot)], slot[..length(slot)]);
    }
    check_position(&encode_consumer_offset(record.frontier));
}

/// Checks that any ascending set is encoded with its lowest offsets, as many as fit.
fn check_encoding(input: &[u8]) {
    let mut words = input.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    let sequence = words.next().unwrap_or(0);
    let first = words.next().unwrap_or(0);
    let frontier = Offset::new(first).filter(|frontier| *frontier < Offset::MAX);
    let mut at = frontier.map_or(0, |frontier| frontier.get() + 1);
    let mut acked = Vec::new();
    for step in words.flat_map(|word| [word & 0xF, word >> (8 + word % 56)]) {
        // The largest offset is only ever an exclusive end, so no record has it.
        let Some(offset) = at.checked_add(step).and_then(Offset::new).filter(|at| *at < Offset::MAX) else {
            continue;
        };
        acked.push(offset);
        at = offset.get() + 1;
    }
    let (slot, kept) = AheadRecord { sequence, frontier, acked: acked.clone() }.encode();
    let fits = (AHEAD_SLOT_LEN - HEADER) / 10;
    assert!(kept >= acked.len().min(fits), "{kept} of {}", acked.len());
    acked.truncate(kept);
    assert_eq!(AheadRecord::decode(&slot), Some(AheadRecord { sequence, frontier, acked }));
}
