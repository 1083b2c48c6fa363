//! Only the system calls of a log that keeps its records and reads them back.

use std::{
    fs::File,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

/// Up to this size, zeros ahead make a commit faster.
const SMALL: usize = 32 << 10;
const O_NOATIME: i32 = if cfg!(target_os = "linux") { 0o100_0000 } else { 0 };
/// The most zeros ahead of the records.
const AHEAD: usize = 1 << 20;
/// Linux may cache a write as one unit, and each small commit to a larger unit costs more.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

pub struct BareLog {
    file: File,
    end: u64,
    zeroed: u64,
}

impl BareLog {
    pub fn create(path: &Path) -> Self {
        let file = File::options().read(true).write(true).create_new(true).custom_flags(O_NOATIME).open(path);
        let file = file.expect("the bare log opens");
        Self { file, end: 0, zeroed: 0 }
    }

    /// Appends `bytes`, syncs them, and reads them back into the same memory.
    pub fn commit(&mut self, bytes: &mut [u8]) {
        let (Self { file, end, zeroed }, len) = (self, bytes.len());
        let start = std::mem::replace(end, *end + len as u64);
        file.write_all_at(bytes, start).expect("the bare log writes");
        if len <= SMALL && end > zeroed {
            let step = (256 * len).next_power_of_two().min(AHEAD);
            let (piece, to) = (step.min(ZEROS.len()), end.next_multiple_of(step as u64));
            *zeroed = *end;
            while *zeroed < to {
                let zeros = &ZEROS[*zeroed as usize % piece..piece];
                file.write_all_at(zeros, *zeroed).expect("the bare log writes zeros");
                *zeroed += zeros.len() as u64;
            }
        }
        file.sync_data().expect("the bare log syncs");
        file.read_exact_at(bytes, start).expect("the bare log reads back");
    }
}
