//! Fuzz mutations that damage a partition directory: its files, their names, and the small state files.

use bolero::TypeGenerator;
use narad_core::{format::Offset, internal::AheadRecord};

use crate::{
    directory::{Directory, Entry, Source, segment_name},
    harm::{Harm, end_of},
    slow::chain,
};

/// A number for a state file or for the name of a segment.
#[derive(Debug, Clone, TypeGenerator)]
pub enum Number {
    /// Any number.
    Any(i64),
    /// A small number, as in the golden directories.
    Small(u16),
    /// The first offset of a frame, plus or minus a little.
    Frame(u8, u8, i8),
    /// The end of the last segment, plus or minus a little.
    End(i8),
}

/// The content of an eight-byte state file.
#[derive(Debug, Clone, TypeGenerator)]
pub enum Small {
    /// The file is missing.
    Missing,
    /// Eight bytes with this number.
    States(Number),
    /// A number of equal bytes.
    Filled(u8, u8),
}

/// The content of one slot of `consumer.ahead`.
#[derive(Debug, Clone, TypeGenerator)]
pub struct Slot {
    sequence: u8,
    frontier: Number,
    steps: [u8; 6],
}

/// One way to damage a directory.
#[derive(Debug, Clone, TypeGenerator)]
pub enum DirHarm {
    /// Damages a segment.
    Segment(u8, Harm),
    /// Damages one segment twice.
    Twice(u8, Harm, Harm),
    /// Damages the newest segment.
    Active(Harm),
    /// Damages any file.
    File(u8, Harm),
    /// Renames a segment, and replaces a file of that name.
    Rename(u8, Number),
    /// Swaps the names of two segments.
    SwapNames(u8, u8),
    /// Removes a file.
    Remove(u8),
    /// Adds a segment of another golden directory under this name.
    Adopt(Source, Number),
    /// Adds a segment with these bytes under this name.
    Short(Number, [u8; 6], u8),
    /// Replaces `hwm`.
    Watermark(Small),
    /// Replaces `consumer.offset`.
    ConsumerOffset(Small),
    /// Replaces `consumer.ahead` by one or two slots, and cuts off some bytes.
    ConsumerAhead(Slot, Option<Slot>, u8),
    /// Flips a bit of `consumer.ahead`.
    AheadFlip(u16, u8),
    /// Replaces a file by an entry that is not a file.
    NoFile(u8, bool),
    /// Adds an entry with an unknown name.
    Stray(u8),
}

const STRAYS: [&str; 8] = [
    "0.log",
    "+0000000000000000001.log",
    "0000000000000000000.log",
    "00000000000000000001.LOG",
    "99999999999999999999.log",
    "00000000000000000002.log.tmp",
    "lost+found",
    ".DS_Store",
];

impl DirHarm {
    /// Applies the damage.
    pub fn apply(&self, directory: &mut Directory) {
        match self {
            Self::Segment(index, harm) => harm_file(directory, segment(directory, *index), &[harm]),
            Self::Twice(index, first, second) => {
                harm_file(directory, segment(directory, *index), &[first, second]);
            }
            Self::Active(harm) => harm_file(directory, segment_names(directory).pop(), &[harm]),
            Self::File(index, harm) => harm_file(directory, entry(directory, *index), &[harm]),
            Self::Rename(index, base) => {
                let Some(to) = base.offset(directory) else { return };
                let moved = segment(directory, *index).and_then(|name| directory.0.remove(&name));
                directory.0.extend(moved.map(|moved| (segment_name(to), moved)));
            }
            Self::SwapNames(a, b) => {
                let (Some(a), Some(b)) = (segment(directory, *a), segment(directory, *b)) else { return };
                let (first, second) = (directory.0[&a].clone(), directory.0[&b].clone());
                directory.0.extend([(b, first), (a, second)]);
            }
            Self::Remove(index) => {
                entry(directory, *index).and_then(|name| directory.0.remove(&name));
            }
            Self::Adopt(source, base) => put_segment(directory, base, source.bytes()),
            Self::Short(base, bytes, len) => put_segment(directory, base, &bytes[..usize::from(len % 7)]),
            Self::Watermark(small) => small.put(directory, "hwm"),
            Self::ConsumerOffset(small) => small.put(directory, "consumer.offset"),
            Self::ConsumerAhead(first, second, cut) => {
                let slots = [Some(first), second.as_ref()].into_iter().flatten();
                let mut bytes: Vec<u8> = slots.flat_map(|slot| slot.record(directory).encode().0).collect();
                bytes.truncate(bytes.len() - usize::from(*cut));
                put(directory, "consumer.ahead", bytes);
            }
            Self::AheadFlip(at, bit) => {
                if let Some(Entry::File(bytes)) = directory.0.get_mut("consumer.ahead")
                    && let Some(at) = usize::from(*at).checked_rem(bytes.len())
                {
                    bytes[at] ^= 1 << (bit % 8);
                }
            }
            Self::NoFile(index, is_dir) => {
                let kind = if *is_dir { Entry::Directory } else { Entry::Other };
                directory.0.extend(entry(directory, *index).map(|name| (name, kind)));
            }
            Self::Stray(index) => {
                put(directory, STRAYS[usize::from(*index) % STRAYS.len()], b"not ours".to_vec());
            }
        }
    }
}

impl Number {
    fn in_directory(&self, directory: &Directory) -> i64 {
        let segments: Vec<_> = directory.segments().collect();
        let near = |at: u64, by: i8| at.cast_signed().wrapping_add(i64::from(by));
        match *self {
            Self::Any(value) => value,
            Self::Small(value) => i64::from(value % 1024),
            Self::Frame(segment, frame, by) => {
                let segment = usize::from(segment).checked_rem(segments.len()).map(|index| segments[index].1);
                let frames = segment.map(chain).unwrap_or_default();
                let frame =
                    usize::from(frame).checked_rem(frames.len()).map(|index| frames[index].header.base);
                near(frame.unwrap_or_default().get(), by)
            }
            Self::End(by) => near(segments.last().map_or(0, |(_, bytes)| end_of(bytes)), by),
        }
    }

    fn offset(&self, directory: &Directory) -> Option<u64> {
        u64::try_from(self.in_directory(directory)).ok()
    }
}

impl Small {
    fn put(&self, directory: &mut Directory, name: &str) {
        match self {
            Self::Missing => drop(directory.0.remove(name)),
            Self::States(number) => {
                let bytes = number.in_directory(directory).to_be_bytes().to_vec();
                put(directory, name, bytes);
            }
            Self::Filled(len, byte) => put(directory, name, vec![*byte; usize::from(len % 12)]),
        }
    }
}

impl Slot {
    fn record(&self, directory: &Directory) -> AheadRecord {
        let frontier = self.frontier.offset(directory).and_then(Offset::new);
        let mut at = frontier.map_or(0, |frontier| frontier.get() + 1);
        let acked = self.steps.iter().map_while(|step| {
            at = at.checked_add(u64::from(*step))?;
            let here = Offset::new(at)?;
            at += 1;
            Some(here)
        });
        AheadRecord { sequence: u64::from(self.sequence), frontier, acked: acked.collect() }
    }
}

fn segment_names(directory: &Directory) -> Vec<String> {
    directory.segments().map(|(base, _)| segment_name(base)).collect()
}

fn segment(directory: &Directory, index: u8) -> Option<String> {
    let mut names = segment_names(directory);
    usize::from(index).checked_rem(names.len()).map(|index| names.swap_remove(index))
}

fn entry(directory: &Directory, index: u8) -> Option<String> {
    directory.0.keys().nth(usize::from(index).checked_rem(directory.0.len())?).cloned()
}

fn harm_file(directory: &mut Directory, name: Option<String>, harms: &[&Harm]) {
    if let Some(Entry::File(bytes)) = name.and_then(|name| directory.0.get_mut(&name)) {
        harms.iter().for_each(|harm| harm.apply(bytes));
    }
}

fn put(directory: &mut Directory, name: &str, bytes: Vec<u8>) {
    directory.0.insert(name.to_owned(), Entry::File(bytes));
}

fn put_segment(directory: &mut Directory, base: &Number, bytes: &[u8]) {
    if let Some(base) = base.offset(directory) {
        put(directory, &segment_name(base), bytes.to_vec());
    }
}
