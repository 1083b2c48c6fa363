//! Buffers that all logs share, so that their memory follows the running commits and not the number of logs.

use parking_lot::Mutex;

/// The most buffers that a pool keeps.
const KEPT: usize = 4;
/// The most bytes that a buffer keeps. It fits a thousand messages of 1 KiB, so such a batch allocates no new pages.
const KEPT_BYTES: usize = 2 << 20;

#[derive(Debug)]
pub(crate) struct Buffers(Mutex<Vec<Vec<u8>>>);

impl Buffers {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    /// Returns a buffer with the content that it was given back with, or a new one.
    pub(crate) fn take(&self) -> Vec<u8> {
        self.0.lock().pop().unwrap_or_default()
    }

    pub(crate) fn give_back(&self, mut buffer: Vec<u8>) {
        buffer.shrink_to(KEPT_BYTES);
        let mut buffers = self.0.lock();
        if buffers.len() < KEPT {
            buffers.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_reused_up_to_a_number_and_a_size() {
        let buffers = Buffers::new();
        (0..10).for_each(|_| buffers.give_back(Vec::with_capacity(2 * KEPT_BYTES)));
        assert_eq!((0..10).map(|_| buffers.take().capacity()).sum::<usize>(), KEPT * KEPT_BYTES);
    }
}
