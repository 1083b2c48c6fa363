//! The record of a restored topic has the positions of its groups, so no damage to it may pass.

use std::path::Path;

use narad_backup::TopicRecord;
use narad_core::testkit::SimDisk;

#[test]
fn no_flipped_bit_changes_the_record_of_a_restored_topic() {
    const FILE: &str = "/topic/restored.json";
    let dir = Path::new("/topic");
    let disk = SimDisk::new(1);
    disk.plant_dir(dir);
    let mut record = TopicRecord::default();
    record.name = "orders".to_owned();
    record.write(&disk, dir).unwrap();
    let read = || TopicRecord::read(&disk, dir).map(|found| format!("{:?}", found.unwrap()));
    let expected = format!("{record:?}");
    assert_eq!(read().unwrap(), expected);

    for bit in 0..8 * disk.contents(FILE).unwrap().len() {
        let flip = || disk.alter(FILE, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        flip();

        assert!(read().ok().is_none_or(|found| found == expected), "bit {bit}");

        flip();
    }
}
