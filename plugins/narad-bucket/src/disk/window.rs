//! Reads ahead in files that have no local copy, so that small reads do not cost a request each.
//!
//! A reader that goes through a file has two windows: its present one, and the one before, because reads overlap.

use std::{collections::VecDeque, io, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{sync::OnceCell, time::Instant};

use super::{piece::Span, tree::FileState};

/// The minimum and maximum size of a fetch.
const MIN_FETCH: u64 = 64 << 10;
const MAX_FETCH: u64 = 4 << 20;
/// The bytes of all windows together.
const MEMORY: u64 = 64 << 20;
/// How long after its last read a window makes new ones smaller. Later they may push it out.
const IN_USE: Duration = Duration::from_secs(2);
/// How long a window is kept after its last read.
const LIFE: Duration = Duration::from_secs(30);

/// A part of a file that is fetched once for all its readers.
#[derive(Debug)]
pub(super) struct Window {
    /// The number of the file, and its [`rewrites`](FileState::rewrites).
    version: (u64, u64),
    pub(super) range: Range<u64>,
    content: OnceCell<Span>,
}

impl Window {
    pub(super) fn is_fetched(&self) -> bool {
        self.content.initialized()
    }

    /// Returns the bytes that count against [`MEMORY`]. The minimum limits the number of windows.
    fn size(&self) -> u64 {
        (self.range.end - self.range.start).max(MIN_FETCH)
    }
}

/// Windows with the time of their last read. The latest comes first.
#[derive(Debug, Default)]
pub(super) struct Windows(Mutex<VecDeque<(Arc<Window>, Instant)>>);

impl Windows {
    /// Returns the window for the first bytes of `wanted`, which must begin within the file.
    pub(super) fn at(&self, number: u64, file: &FileState, wanted: &Range<u64>) -> Arc<Window> {
        let (mut all, version) = (self.0.lock(), (number, file.rewrites));
        let known =
            all.iter().position(|(one, _)| one.version == version && one.range.contains(&wanted.start));
        if let Some((window, _)) = known.and_then(|index| all.remove(index)) {
            all.push_front((Arc::clone(&window), Instant::now()));
            return window;
        }
        let ends_at = |one: &Window, end: u64| one.version == version && one.range.end == end;
        let before = all.iter().find(|(one, _)| ends_at(one, wanted.start)).map(|(one, _)| Arc::clone(one));
        if let Some(before) = &before {
            all.retain(|(one, _)| !ends_at(one, before.range.start));
        }
        let in_use = all.iter().take_while(|(_, read_at)| read_at.elapsed() < IN_USE);
        let room = MEMORY.saturating_sub(in_use.map(|(one, _)| one.size()).sum());
        // A sequential reader gets four times as much each time, but leaves room for the others.
        let ahead = before.map_or(0, |before| before.size() * 4).min(room / 4);
        let len = (wanted.end - wanted.start).max(ahead).clamp(MIN_FETCH, MAX_FETCH);
        let mut held: u64 = all.iter().map(|(one, _)| one.size()).sum();
        while let Some((oldest, _)) = all.pop_back_if(|_| held + len > MEMORY) {
            held -= oldest.size();
        }
        let range = wanted.start..file.len.min(wanted.start + len);
        let window = Arc::new(Window { version, range, content: OnceCell::new() });
        all.push_front((Arc::clone(&window), Instant::now()));
        window
    }

    /// Returns the bytes of a window from `from` on. Runs `fetch` unless another read does or did.
    pub(super) async fn read(
        &self,
        window: &Window,
        from: u64,
        fetch: impl Future<Output = io::Result<Span>>,
    ) -> io::Result<Bytes> {
        let content = window.content.get_or_try_init(|| fetch).await.inspect_err(|_| {
            // The fault may lie only in what was read ahead, so the next read begins small.
            self.0.lock().retain(|(one, _)| one.version != window.version);
        })?;
        Ok(content.get(&(from..content.end())).unwrap_or_default())
    }

    /// Frees the windows that are no longer read.
    pub(super) fn expire(&self) {
        self.0.lock().retain(|(_, read_at)| read_at.elapsed() < LIFE);
    }
}

/// Returns the bytes of a file of `len` bytes that a read at `offset` into `buf` gets.
pub(super) fn wanted(buf: &[u8], offset: u64, len: u64) -> Range<u64> {
    offset..offset.saturating_add(buf.len() as u64).min(len).max(offset)
}

/// Copies `bytes` to the beginning of `buf`, and returns their number.
pub(super) fn fill(buf: &mut [u8], mut bytes: &[u8]) -> io::Result<usize> {
    io::Read::read(&mut bytes, buf)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads files in turns from their start. Returns the most bytes that the windows held, and their last sizes.
    fn read_in_turns(files: usize) -> (u64, Vec<u64>) {
        let (windows, file) = (Windows::default(), FileState { len: 1 << 30, ..FileState::default() });
        let (mut ranges, mut most) = (vec![0..0; files], 0);
        for _ in 0..10 {
            for (number, range) in (0..).zip(&mut ranges) {
                *range = windows.at(number, &file, &(range.end..range.end + 1)).range.clone();
                most = most.max(windows.0.lock().iter().map(|(one, _)| one.size()).sum());
            }
        }
        (most, ranges.iter().map(|range| range.end - range.start).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn sh_08_finished_files_do_not_make_later_windows_smaller() {
        let (windows, file) = (Windows::default(), FileState { len: 1 << 30, ..FileState::default() });
        for number in 0..40 {
            let next =
                |last: Range<u64>, _| windows.at(number, &file, &(last.end..last.end + 1)).range.clone();
            let last = (0..10).fold(0..0, next);
            assert_eq!(last.end - last.start, MAX_FETCH, "{number}");
            tokio::time::advance(Duration::from_millis(500)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sh_08_readers_share_the_memory_for_reading_ahead() {
        assert_eq!(read_in_turns(1), (2 * MAX_FETCH, vec![MAX_FETCH]));
        let (most, sizes) = read_in_turns(60);
        assert!(most < MEMORY && sizes.iter().all(|&size| size > MIN_FETCH), "{most}, {sizes:?}");
        assert_eq!(read_in_turns(1100), (MEMORY, vec![MIN_FETCH; 1100]));
    }
}
