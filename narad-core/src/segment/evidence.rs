//! An index of the intact frames that follow a damaged region in a segment file.
//!
//! After damage, a scan must find where the next real frame begins. A valid checksum does not prove that, because a
//! message can contain the bytes of a frame. This module lists all candidates and answers questions about them.
//! `reading.rs` uses the answers to decide which candidates belong to the log.
//!
//! Every query takes time that does not grow with the file, or uses a budget that is proportional to the file's length.
//! So even a malicious payload costs only linear time.

use std::{collections::HashSet, iter};

use memchr::memmem;

use super::{
    crc_range::PrefixCrcs,
    damaged_header::{DamagedHeader, can_encode},
    reading::Bounds,
    trial::TrialDecoder,
};
use crate::format::{FRAME_MAGIC, FULL_RECORD_VERSION, FrameHeader, HEADER_LEN, Offset, RECORD_VERSION};

/// The maximum number of frames examined for one query.
const MAX_TRIES: usize = 64;
/// Trailing zeros that may belong to the last record, if preallocated zeros follow it.
const MAX_ZEROS: usize = 8;
/// The size of the smallest record in a frame: length prefix, version, key length, commit time.
const MIN_RECORD: usize = 4 + 1 + 1 + 8;

/// An intact frame, as docs/format.md defines it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Intact {
    /// Where it starts.
    pub(super) at: usize,
    pub(super) header: FrameHeader,
}

impl Intact {
    pub(super) fn end(&self) -> usize {
        self.at + self.header.frame_len() as usize
    }

    /// Returns true if the next frame continues the offsets of this one. If this frame's count is not plausible, any
    /// higher base is enough.
    fn is_followed_by(&self, next: &Self) -> bool {
        let base = next.header.base;
        if has_plausible_count(&self.header) { base == self.header.end() } else { base > self.header.base }
    }
}

/// What follows a run of frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterRun {
    /// The end of the file.
    End,
    /// A damaged frame with the next offset.
    NextOffset,
    /// Bytes that can be the rest of a damaged frame.
    Damage,
    /// Anything else, for example after a frame inside a payload.
    Other,
}

/// Returns true if the header's record count is possible for its uncompressed length.
pub(super) fn has_plausible_count(header: &FrameHeader) -> bool {
    can_encode(u64::from(header.count), u64::from(header.uncompressed_len))
}

/// The rest of a file, and every intact frame in it, including frames inside payloads.
pub(super) struct Evidence<'a> {
    pub(super) bytes: &'a [u8],
    /// In the order of the file.
    pub(super) intact: Vec<Intact>,
    /// The position after the last byte that is not zero. The zeros after it may be preallocated.
    pub(super) zeros_from: usize,
    /// Where the last frame with a valid checksum starts, even if its length or count is wrong.
    last_valid: Option<usize>,
    /// True if an intact frame ends where the file's data ends, and its offsets do not contradict that.
    pub(super) has_last: bool,
    /// The high watermark, or zero if it is not known.
    committed: Offset,
    /// `None` if no codecs are known.
    trial: Option<TrialDecoder<'a>>,
    prefixes: PrefixCrcs,
    /// For each intact frame, the last frame of the unbroken run that it starts.
    run_lasts: Vec<usize>,
    /// For each intact frame, the furthest end of any frame up to and including it.
    reach: Vec<usize>,
    /// For each intact frame, the furthest end of any run up to and including it.
    run_reach: Vec<usize>,
    /// First offset and index in `intact`, ascending.
    by_base: Vec<(Offset, usize)>,
    /// The remaining budget of records to skip.
    hops_left: usize,
    /// The remaining budget of checksums to try.
    tries_left: usize,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(
        bytes: &'a [u8],
        expected: Offset,
        bounds: Bounds,
        trial: Option<TrialDecoder<'a>>,
    ) -> Self {
        let mut found = Self {
            bytes,
            intact: Vec::new(),
            zeros_from: without_zeros(bytes).len(),
            last_valid: None,
            has_last: false,
            committed: bounds.committed,
            trial,
            prefixes: PrefixCrcs::of(bytes),
            run_lasts: Vec::new(),
            reach: Vec::new(),
            run_reach: Vec::new(),
            by_base: Vec::new(),
            hops_left: bytes.len() / MIN_RECORD,
            tries_left: MAX_TRIES + bytes.len() / HEADER_LEN,
        };
        found.intact = memmem::find_iter(bytes, &FRAME_MAGIC).filter_map(|at| found.check(at)).collect();
        found.last_valid = found.intact.last().map(|frame| frame.at);
        found.remove_false_frames();
        let is_last = |frame: &Intact| frame.end() >= found.zeros_from && frame.header.base >= expected;
        found.has_last = found.intact.iter().any(is_last);
        found.run_lasts = found.run_lasts();
        found.reach = highest_so_far(found.intact.iter().map(Intact::end));
        let lasts = found.run_lasts.iter().filter_map(|&last| found.intact.get(last));
        found.run_reach = highest_so_far(lasts.map(Intact::end));
        let bases = found.intact.iter().enumerate().map(|(index, frame)| (frame.header.base, index));
        found.by_base = bases.collect();
        found.by_base.sort_unstable();
        found
    }

    /// Returns the frame at `at`, if its fields are in range and its checksum is valid. Its length can be wrong.
    fn check(&self, at: usize) -> Option<Intact> {
        let header = FrameHeader::decode(self.bytes.get(at..)?.first_chunk()?).ok()?;
        let payload = at + HEADER_LEN;
        let crc = self.crc(header.crc_of_fields(), payload, payload + header.stored_len as usize)?;
        (crc == header.crc).then_some(Intact { at, header })
    }

    /// Returns true if the damaged frame at `at` matches its checksum. Its header was then already wrong when the
    /// checksum was computed.
    pub(super) fn has_valid_checksum(&self, at: usize, header: &DamagedHeader) -> bool {
        let end = header.frame_len().map(|len| at + len).filter(|_| header.has_magic());
        end.and_then(|end| self.crc(header.crc_of_fields(), at + HEADER_LEN, end)) == Some(header.crc())
    }

    /// Removes frames that have a valid checksum but a wrong length or count.
    fn remove_false_frames(&mut self) {
        let mut hops_left = self.bytes.len() / 4;
        let mut has_its_records = |frame: &Intact| {
            let payload = self.bytes.get(frame.at + HEADER_LEN..frame.end());
            payload.is_some_and(|payload| has_its_records(&frame.header, payload, &mut hops_left))
        };
        self.intact.retain(&mut has_its_records);
        self.remove_contradicted_frames();
        let mut crossed = HashSet::new();
        // The frames around the current one, innermost last.
        let mut around: Vec<Intact> = Vec::new();
        for frame in &self.intact {
            while around.pop_if(|outer| outer.end() <= frame.at).is_some() {}
            // Real frames nest or follow each other. If two overlap partly, the first one has a wrong length.
            while let Some(outer) = around.pop_if(|outer| outer.end() < frame.end()) {
                crossed.insert(outer.at);
            }
            around.push(*frame);
        }
        self.intact.retain(|frame| !crossed.contains(&frame.at));
    }

    /// Removes compressed frames with a wrong length or count. Decodes only frames that contain others, or that do not
    /// fit what precedes or follows them. A decoding failure alone proves nothing, because the codec may be at fault.
    fn remove_contradicted_frames(&mut self) {
        let (mut contradicted, mut false_frames) = (HashSet::new(), HashSet::new());
        for (index, frame) in self.intact.iter().enumerate() {
            let fits = self.is_next(frame.end(), Some(frame.header.end()));
            // A torn write may follow the last frame, so only the high watermark can contradict that one. A codec must
            // not see an impossible count.
            let is_last = index + 1 == self.intact.len();
            let fits = if is_last {
                fits != Some(false) || !has_plausible_count(&frame.header)
            } else {
                fits.unwrap_or(frame.end() >= self.zeros_from)
            };
            if !fits {
                // Either this frame is invalid, or the one that begins where it ends.
                contradicted.extend([frame.at, frame.end()]);
            }
            let has_inner = self.intact.get(index + 1).is_some_and(|next| next.at < frame.end());
            let is_contradicted = contradicted.contains(&frame.at);
            if frame.header.is_uncompressed() || !is_contradicted && !has_inner {
                continue;
            }
            let payload = self.bytes.get(frame.at + HEADER_LEN..frame.end()).unwrap_or_default();
            let has_records = self.trial.as_ref().and_then(|trial| trial.has_records(&frame.header, payload));
            let is_false = match has_records {
                Some(true) => false,
                Some(false) => is_contradicted || self.decoded_end(frame.at).is_some(),
                // The frame was not decoded. It is invalid only if a neighbour contradicts it and another frame starts
                // inside it. A header that claims a newer format is probably damaged, so there the contradiction is
                // enough.
                None => is_contradicted && (has_inner || frame.header.is_of_newer_format()),
            };
            if is_false {
                false_frames.insert(frame.at);
            }
        }
        self.intact.retain(|frame| !false_frames.contains(&frame.at));
    }

    /// Returns where the payload of the compressed frame at `at` ends, according to its codec. Tries the stated end
    /// first, then the starts of the next intact frames.
    pub(super) fn decoded_end(&self, at: usize) -> Option<usize> {
        let header = DamagedHeader::at(self.bytes, at)?.with_valid_count()?;
        let trial = self.trial.as_ref().filter(|_| !header.is_uncompressed())?;
        let stated = at + header.frame_len() as usize;
        iter::once(stated).chain(self.nearest(at).map(|frame| frame.at)).find(|&end| {
            let payload = self.bytes.get(at + HEADER_LEN..end).unwrap_or_default();
            trial.is_payload(&header, payload)
        })
    }

    /// Returns true if a frame can end at `end`, because another one begins there, or the file ends.
    pub(super) fn can_end_at(&self, end: usize) -> bool {
        // Few payloads end in many zeros, and a damaged length can point anywhere.
        let is_last = (self.zeros_from..=self.zeros_from + MAX_ZEROS).contains(&end);
        is_last || end == self.bytes.len() || self.frame_at(end).is_some()
    }

    /// Returns true if the intact frame at position `end` begins with the offset `next`. At the end of the data,
    /// compares `next` with the high watermark instead. Returns `None` if there is nothing to compare with.
    pub(super) fn is_next(&self, end: usize, next: Option<Offset>) -> Option<bool> {
        match self.frame_at(end) {
            Some(frame) => Some(next == Some(frame.header.base)),
            None if end < self.zeros_from => None,
            None => (self.committed > Offset::ZERO).then(|| next == Some(self.committed)),
        }
    }

    fn crc(&self, seed: u32, from: usize, to: usize) -> Option<u32> {
        self.prefixes.append(seed, self.bytes, from, to)
    }

    fn run_lasts(&self) -> Vec<usize> {
        let mut lasts: Vec<_> = (0..self.intact.len()).collect();
        for (index, frame) in self.intact.iter().enumerate().rev() {
            let next = self.index_at(frame.end());
            let follows =
                next.filter(|&next| self.intact.get(next).is_some_and(|next| frame.is_followed_by(next)));
            if let Some(last) = follows.and_then(|next| lasts.get(next).copied())
                && let Some(own) = lasts.get_mut(index)
            {
                *own = last;
            }
        }
        lasts
    }

    fn index_at(&self, at: usize) -> Option<usize> {
        self.intact.binary_search_by_key(&at, |frame| frame.at).ok()
    }

    /// Returns how many intact frames start before `at`.
    fn count_before(&self, at: usize) -> usize {
        self.intact.partition_point(|frame| frame.at < at)
    }

    /// Returns the intact frame that starts at `at`.
    pub(super) fn frame_at(&self, at: usize) -> Option<&Intact> {
        self.intact.get(self.index_at(at)?)
    }

    /// Returns the first intact frame that starts at or after `at`.
    pub(super) fn frame_from(&self, at: usize) -> Option<&Intact> {
        self.intact.get(self.count_before(at))
    }

    /// Returns true if a frame with a valid checksum starts at or after `at`.
    pub(super) fn has_valid_from(&self, at: usize) -> bool {
        self.last_valid.is_some_and(|last| last >= at)
    }

    /// Returns what follows the unbroken run of intact frames that starts with this one.
    pub(super) fn after_run(&self, frame: &Intact) -> AfterRun {
        let last = self.index_at(frame.at).and_then(|index| self.run_lasts.get(index).copied());
        let last = last.and_then(|last| self.intact.get(last)).unwrap_or(frame);
        if last.end() >= self.zeros_from {
            return AfterRun::End;
        }
        if self.frame_at(last.end()).is_some() {
            return AfterRun::Other;
        }
        match DamagedHeader::at(self.bytes, last.end()) {
            Some(header) if header.base() == Some(last.header.end()) => AfterRun::NextOffset,
            Some(header) if header.has_magic() || header.is_zeroed() => AfterRun::Damage,
            _ => AfterRun::Other,
        }
    }

    pub(super) fn has_magic_at(&self, at: usize) -> bool {
        self.bytes.get(at..).is_some_and(|rest| rest.starts_with(&FRAME_MAGIC))
    }

    /// Returns how far the unbroken runs of intact frames that start before `at` reach.
    pub(super) fn reach_before(&self, at: usize) -> usize {
        reached(&self.run_reach, self.count_before(at))
    }

    /// Returns the intact frames after `after` whose first offset is `base`.
    pub(super) fn with_base(&self, base: Offset, after: usize) -> impl Iterator<Item = &Intact> {
        let index = self.count_before(after + 1);
        let from = self.by_base.partition_point(|&entry| entry < (base, index));
        let same = self.by_base.get(from..).unwrap_or_default().iter();
        let same = same.take_while(move |(other, _)| *other == base).take(MAX_TRIES);
        same.filter_map(|&(_, index)| self.intact.get(index))
    }

    /// Returns the closest intact frames after `after`.
    pub(super) fn nearest(&self, after: usize) -> impl Iterator<Item = &Intact> {
        self.intact.get(self.count_before(after + 1)..).unwrap_or_default().iter().take(MAX_TRIES)
    }

    /// Returns the end of the damaged frame at `at` for which its checksum matches, after a correction of one header
    /// field.
    pub(super) fn proven_end(&mut self, at: usize, header: &DamagedHeader) -> Option<usize> {
        let payload = at + HEADER_LEN;
        if let Some(end) = header.frame_len().map(|len| at + len)
            && let Some(sum) = self.prefixes.seed_for(header.crc(), self.bytes, payload, end)
            && header.can_sum_to(sum)
            // No intact frame before `end` may reach past it.
            && reached(&self.reach, self.count_before(end)) <= end
        {
            return Some(end);
        }
        // Try other stored lengths. The frame ends where a frame with the next offset starts, or at the end of the
        // file, possibly before preallocated zeros.
        let checksum_holds = |end: &usize| {
            let fixed = end.checked_sub(payload).and_then(|len| header.with_stored(len));
            fixed.is_some_and(|fixed| self.crc(fixed.crc_of_fields(), payload, *end) == Some(header.crc()))
        };
        let next = self.with_base(header.next_offset()?, payload).map(|frame| frame.at);
        let last = (self.zeros_from..=self.bytes.len()).take(MAX_ZEROS + 1).chain([self.bytes.len()]);
        let ends: Vec<_> = next.chain(last).take(self.tries_left).collect();
        let found = ends.iter().copied().find(checksum_holds);
        self.tries_left = self.tries_left.saturating_sub(ends.len());
        found
    }

    /// Reads the payload of the damaged frame at `at` as records of codec 0. Returns where they end, and the offset
    /// after them. They end at a frame that has this offset, or at the end of the file.
    pub(super) fn end_of_records(&mut self, at: usize, due: Offset) -> Option<(usize, Offset)> {
        let (mut end, mut next) = (at + HEADER_LEN, due);
        loop {
            self.hops_left = self.hops_left.checked_sub(1)?;
            end += self.record_len(end)?;
            next = next.saturating_add(1);
            // A record may contain whole frames, which are skipped with it. But no record ends inside a frame.
            if end > self.bytes.len() || reached(&self.reach, self.count_before(end)) > end {
                return None;
            }
            if self.frame_at(end).is_some_and(|frame| frame.header.base == next) {
                return Some((end, next));
            }
            if end >= self.zeros_from {
                return self.can_end_at(end).then_some((end, next));
            }
        }
    }

    /// Returns the size of the record at `at` including its length prefix, if one can begin there.
    fn record_len(&self, at: usize) -> Option<usize> {
        let (prefix, record) = self.bytes.get(at..)?.split_first_chunk()?;
        let len = u32::from_be_bytes(*prefix) as usize + prefix.len();
        let is_known = |version: &u8| [RECORD_VERSION, FULL_RECORD_VERSION].contains(version);
        (record.first().is_none_or(is_known) && len >= MIN_RECORD).then_some(len)
    }

    /// Reads the payload of the damaged frame at `at` as records of codec 0. Returns true if they continue past the
    /// last byte that is not zero, and agree with the header.
    pub(super) fn records_lead_past_file(&mut self, at: usize, header: &DamagedHeader) -> bool {
        let (Some(len), Some(mut left)) = (header.frame_len(), header.count()) else { return false };
        let mut end = at + HEADER_LEN;
        while left > 0 && end + 4 < self.zeros_from && self.hops_left > 0 {
            let Some(len) = self.record_len(end) else { return false };
            (end, left, self.hops_left) = (end + len, left - 1, self.hops_left - 1);
        }
        if left == 0 { end == at + len } else { end + 4 >= self.zeros_from && end < at + len }
    }
}

/// Returns the bytes without the zeros at their end.
pub(super) fn without_zeros(bytes: &[u8]) -> &[u8] {
    // There can be many preallocated zeros, so compare whole chunks at once.
    let is_zero = |chunk: &&[u8]| chunk.iter().fold(0, |all, &byte| all | byte) == 0;
    let zeros: usize = bytes.rchunks(256).take_while(is_zero).map(<[u8]>::len).sum();
    let rest = bytes.get(..bytes.len() - zeros).unwrap_or_default();
    let len = rest.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    rest.get(..len).unwrap_or_default()
}

/// Returns true if the payload of a frame of codec 0 consists of as many records as its header states. Other payloads
/// are not read.
pub(super) fn has_its_records(header: &FrameHeader, mut payload: &[u8], hops_left: &mut usize) -> bool {
    if !header.is_uncompressed() {
        return true;
    }
    let mut left = header.count;
    while left > 0 && !payload.is_empty() {
        if *hops_left == 0 {
            return true;
        }
        let Some((prefix, rest)) = payload.split_first_chunk() else { return false };
        let Some(rest) = rest.get(u32::from_be_bytes(*prefix) as usize..) else { return false };
        (payload, left, *hops_left) = (rest, left - 1, *hops_left - 1);
    }
    left == 0 && payload.is_empty() && header.uncompressed_len == header.stored_len
}

/// For each position, returns the highest value up to and including it.
fn highest_so_far(values: impl Iterator<Item = usize>) -> Vec<usize> {
    let highest = |highest: &mut usize, value: usize| {
        *highest = value.max(*highest);
        Some(*highest)
    };
    values.scan(0, highest).collect()
}

/// Returns how far the first `count` frames reach.
fn reached(reach: &[usize], count: usize) -> usize {
    count.checked_sub(1).and_then(|last| reach.get(last)).copied().unwrap_or_default()
}
