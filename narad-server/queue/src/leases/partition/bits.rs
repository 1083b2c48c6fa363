//! A set of offsets with one bit for each, so that its size does not depend on how they alternate with others.

use std::{collections::BTreeMap, iter, ops::Range};

use serde::{Deserialize, Serialize};

/// How many offsets share one allocation.
pub(super) const BLOCK: u64 = 1024;
/// A set with more runs than this is stored with bitmaps.
const MOST_RUNS: u32 = 4096;
/// A bitmap takes about as much room as this many runs.
const RUNS_PER_BITMAP: u32 = 16;

type Words = [u64; BLOCK as usize / 64];

/// A set of offsets.
#[derive(Debug, Clone, Default)]
pub(super) struct Bits {
    /// By the number of the block. No block is empty.
    blocks: BTreeMap<u64, Box<Words>>,
    len: usize,
}

/// A part of a stored set of offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Part {
    /// The first offset, and the one after the last.
    Run(u64, u64),
    /// An offset, and 16 hexadecimal digits for each 64 offsets from there on. The lowest bit comes first.
    Bitmap(u64, String),
}

impl Part {
    /// Returns its runs of offsets below `end`, in ascending order.
    pub(super) fn runs(&self, end: u64) -> Vec<Range<u64>> {
        let mut runs: Vec<_> = match self {
            Self::Run(start, to) => iter::once(*start..*to).collect(),
            Self::Bitmap(start, digits) => {
                // What cannot be read counts as unsettled.
                let word =
                    |digits| str::from_utf8(digits).ok().and_then(|word| u64::from_str_radix(word, 16).ok());
                runs(*start, digits.as_bytes().chunks(16).map(|digits| word(digits).unwrap_or(u64::MAX)))
                    .collect()
            }
        };
        runs.iter_mut().for_each(|run| run.end = run.end.min(end));
        runs.retain(|run| !run.is_empty());
        runs
    }
}

/// Returns the runs of set bits in `words`, whose first bit is the offset `start`. A run ends with its word.
fn runs(start: u64, words: impl Iterator<Item = u64>) -> impl Iterator<Item = Range<u64>> {
    words.zip(0_u64..).flat_map(move |(mut word, index)| {
        iter::from_fn(move || {
            let first = (word != 0).then(|| word.trailing_zeros())?;
            let end = first + (word >> first).trailing_ones();
            word &= u64::MAX.checked_shl(end).unwrap_or(0);
            let offset = |bit: u32| start.saturating_add(index * 64 + u64::from(bit));
            Some(offset(first)..offset(end))
        })
    })
}

fn count_runs(words: &Words) -> u32 {
    let before = iter::once(&0).chain(words);
    words.iter().zip(before).map(|(word, before)| (word & !(word << 1 | before >> 63)).count_ones()).sum()
}

/// Returns the block of an offset, the index of its word there, and its bit.
fn place(offset: u64) -> (u64, usize, u64) {
    (offset / BLOCK, (offset % BLOCK / 64) as usize, 1 << (offset % 64))
}

impl Bits {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        let (block, index, bit) = place(offset);
        self.blocks.get(&block).and_then(|words| words.get(index)).is_some_and(|word| word & bit != 0)
    }

    pub(super) fn insert(&mut self, offset: u64) {
        self.insert_all(offset..offset + 1);
    }

    pub(super) fn insert_all(&mut self, Range { mut start, end }: Range<u64>) {
        while start < end {
            let ((block, index, _), count) = (place(start), (end - start).min(64 - start % 64));
            let bits = u64::MAX >> (64 - count) << (start % 64);
            if let Some(word) = self.blocks.entry(block).or_default().get_mut(index) {
                self.len += (bits & !*word).count_ones() as usize;
                *word |= bits;
            }
            start += count;
        }
    }

    /// Adds all offsets of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        for (&block, added) in &other.blocks {
            for (word, bits) in self.blocks.entry(block).or_default().iter_mut().zip(added.iter()) {
                self.len += (bits & !*word).count_ones() as usize;
                *word |= bits;
            }
        }
    }

    /// Removes an offset. Returns true if it was there.
    pub(super) fn remove(&mut self, offset: u64) -> bool {
        let (block, index, bit) = place(offset);
        let Some(words) = self.blocks.get_mut(&block) else { return false };
        let Some(word) = words.get_mut(index).filter(|word| **word & bit != 0) else { return false };
        *word &= !bit;
        self.len -= 1;
        if **words == Words::default() {
            self.blocks.remove(&block);
        }
        true
    }

    /// Returns the offsets from `from` on, in ascending order.
    pub(super) fn onwards(&self, from: u64) -> impl Iterator<Item = u64> {
        let blocks = self.blocks.range(from / BLOCK..);
        let runs = blocks.flat_map(|(block, words)| runs(block * BLOCK, words.iter().copied()));
        runs.flat_map(move |run| run.start.max(from)..run.end)
    }

    /// Returns the set as it is stored, in ascending order.
    pub(super) fn parts(&self) -> Vec<Part> {
        let is_large = self.blocks.values().map(|words| count_runs(words)).sum::<u32>() > MOST_RUNS;
        let mut parts = Vec::new();
        for (block, words) in &self.blocks {
            if is_large && count_runs(words) > RUNS_PER_BITMAP {
                let digits: Vec<_> = words.iter().map(|word| format!("{word:016x}")).collect();
                parts.push(Part::Bitmap(block * BLOCK, digits.concat()));
                continue;
            }
            for run in runs(block * BLOCK, words.iter().copied()) {
                match parts.last_mut() {
                    Some(Part::Run(_, end)) if *end == run.start => *end = run.end,
                    _ => parts.push(Part::Run(run.start, run.end)),
                }
            }
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn stored(bits: &Bits) -> (Vec<u64>, usize) {
        let text = serde_json::to_string(&bits.parts()).unwrap();
        let parts: Vec<Part> = serde_json::from_str(&text).unwrap();
        (parts.iter().flat_map(|part| part.runs(u64::MAX)).flatten().collect(), text.len())
    }

    #[test]
    fn offsets_that_alternate_with_others_are_stored_in_less_than_a_byte_each() {
        let (mut bits, offsets) = (Bits::default(), (7..30_000).step_by(2));
        offsets.clone().for_each(|offset| bits.insert(offset));

        let (read, bytes) = stored(&bits);

        assert_eq!(read, offsets.collect::<Vec<_>>());
        assert!(bytes < read.len(), "{bytes}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(50))]

        #[test]
        fn bits_agree_with_a_plain_set(steps in vec((0..3000_u64, 0..200_u64, 0..3), 0..20), from in 0..3000_u64) {
            let (mut bits, mut plain) = (Bits::default(), BTreeSet::new());
            for (start, len, what) in steps {
                let range = start..start + len;
                if what == 0 {
                    for offset in range {
                        prop_assert_eq!(bits.remove(offset), plain.remove(&offset));
                    }
                } else {
                    let mut other = Bits::default();
                    if what == 1 { &mut bits } else { &mut other }.insert_all(range.clone());
                    bits.merge(&other);
                    plain.extend(range);
                }
            }
            prop_assert_eq!((bits.len(), bits.contains(from)), (plain.len(), plain.contains(&from)));
            prop_assert!(bits.onwards(from).eq(plain.range(from..).copied()));
            prop_assert!(stored(&bits).0.into_iter().eq(plain));
        }
    }
}
