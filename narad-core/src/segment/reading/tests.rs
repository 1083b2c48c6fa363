//! Joining frames into stretches must not change which frames are served.

use proptest::{collection::vec, prelude::*};

use super::*;
use crate::format::{Batch, FrameHeader};

fn frame(base: u32, payload: &[u8]) -> Vec<u8> {
    let batch = Batch::of(b"", payload);
    let len = batch.as_bytes().len() as u32;
    let mut header =
        FrameHeader { flags: 0, count: 1, base: base.into(), uncompressed_len: len, stored_len: len, crc: 0 };
    header.crc = header.crc_with(batch.as_bytes());
    [&header.encode()[..], batch.as_bytes()].concat()
}

/// Returns 100 frames. The message in the twentieth consists of frames with the offsets that follow it.
fn file() -> Vec<u8> {
    let inner: Vec<u8> = (21..35).flat_map(|base| frame(base, b"inner")).collect();
    (0..100).flat_map(|base| frame(base, if base == 20 { &inner } else { b"x" })).collect()
}

/// Returns the position of each frame and whether it is served, and the number of stretches.
fn served(bytes: &[u8], bounds: Bounds, longest: usize) -> (Vec<(usize, bool)>, usize) {
    let pages = Pages::of(bytes);
    let found =
        choose(Evidence::new(&pages, Offset::ZERO, bounds, None, longest), Offset::ZERO, bounds).frames;
    let frames = found.iter().flat_map(|one| one.stretch.frames(&pages).map(|frame| (frame.at, one.belongs)));
    (frames.collect(), found.len())
}

#[test]
fn rc_04_frames_that_follow_each_other_share_a_row() {
    let (frames, rows) = served(&file(), Bounds::sealed(100.into()), usize::MAX);

    assert_eq!(frames.iter().filter(|(_, belongs)| *belongs).count(), 100);
    assert!(rows < 10, "{rows}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rc_04_stretches_serve_what_single_frames_serve(
        damage in vec((0..file().len(), prop_oneof![1..3_usize, 1..200_usize], prop_oneof![Just(0), any::<u8>()]), 1..4),
        committed in prop_oneof![Just(0), Just(100), 0..100_u32],
        is_sealed: bool,
    ) {
        let mut bytes = file();
        for (at, len, value) in damage {
            bytes.iter_mut().skip(at).take(len).for_each(|byte| *byte = value);
        }
        let bounds = if is_sealed { Bounds::sealed(committed.into()) } else { Bounds::active(committed.into()) };

        prop_assert_eq!(served(&bytes, bounds, 400).0, served(&bytes, bounds, 0).0);
    }
}
