//! RC-04: the memory for opening a damaged segment does not grow with its frames. The test reads the peak memory of
//! its process, so it runs alone.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the file must not be in memory")]

use std::{
    fs::File,
    io::{BufWriter, Write},
    os::unix::fs::FileExt,
};

use narad_core::{
    format::Batch,
    internal::testkit::is_alone,
    log::{Log, SEGMENT_BYTES},
    runtime::Runtime,
};

use crate::{
    common::{offset, options},
    disk,
    memory::peak_megabytes,
};

#[test]
fn rc_04_a_full_segment_of_tiny_frames_with_damaged_blocks_opens_in_little_memory() {
    if !is_alone() {
        return;
    }
    let (dir, record) = (tempfile::tempdir().unwrap(), Batch::of(b"", b"x"));
    let frame = |base| disk::sealed(0, base, 1, record.as_bytes().len() as u32, record.as_bytes());
    let frame_len = frame(0).len() as u64;
    let count = SEGMENT_BYTES / frame_len - 1;
    let mut file = BufWriter::new(File::create(dir.path().join(format!("{:020}.log", 0))).unwrap());
    (0..count).for_each(|base| file.write_all(&frame(base)).unwrap());
    let (file, blocks) = (file.into_inner().unwrap(), [40 << 10, 20 << 20, 50 << 20]);
    blocks.iter().for_each(|&at| file.write_all_at(&[0; 4096], at).unwrap());
    let before = peak_megabytes();

    let log = Log::open(&Runtime::default(), dir.path(), options()).unwrap();

    let needed = peak_megabytes() - before;
    assert!(needed < 45, "{needed} MB");
    assert_eq!(log.high_watermark(), offset(count));
    for at in blocks {
        let lost = at / frame_len..(at + 4096).div_ceil(frame_len);
        let batch = log.salvage(offset(lost.start - 500), 1000, usize::MAX).unwrap();
        assert_eq!(batch.unreadable, vec![offset(lost.start)..offset(lost.end)]);
    }
    log.close().unwrap();
}
