//! The names of segment files.

use std::{ffi::OsStr, fmt, path::Path};

use super::Offset;

const DIGITS: usize = 20;
const EXTENSION: &str = ".log";
/// The extension of a stored index. The rest of its name is that of its segment.
pub(crate) const INDEX: &str = "index";

/// The name of a segment: `<base>.log`, or `<base>-<end>-<number>.log` if compaction has rewritten it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentName {
    /// The first offset.
    pub base: Offset,
    /// The rest of the name of a rewritten segment.
    pub rewritten: Option<Rewritten>,
}

/// What the name of a rewritten segment adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rewritten {
    /// The first offset after the segment.
    pub end: Offset,
    /// Higher than the numbers of the segments that it replaces.
    pub number: u64,
}

impl SegmentName {
    /// Returns `None` for any other name. Each number must have exactly twenty digits, as written.
    pub fn parse(name: &OsStr) -> Option<Self> {
        Self::parse_stem(name.to_str()?.strip_suffix(EXTENSION)?)
    }

    /// Returns the segment whose stored index has this name, or `None` for any other name.
    pub fn of_index(name: &OsStr) -> Option<Self> {
        Self::parse_stem(name.to_str()?.strip_suffix(INDEX)?.strip_suffix('.')?)
    }

    fn parse_stem(stem: &str) -> Option<Self> {
        let offset = |digits| Offset::new(number(digits)?);
        let Some((base, rest)) = stem.split_once('-') else {
            return Some(Self { base: offset(stem)?, rewritten: None });
        };
        let (end, count) = rest.split_once('-')?;
        let base = offset(base)?;
        let rewritten = Rewritten { end: offset(end).filter(|end| *end > base)?, number: number(count)? };
        Some(Self { base, rewritten: Some(rewritten) })
    }

    /// Parses the last part of a path.
    pub fn of(path: &Path) -> Option<Self> {
        Self::parse(path.file_name()?)
    }
}

fn number(digits: &str) -> Option<u64> {
    let is_as_written = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_as_written)
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$}", self.base.get())?;
        if let Some(Rewritten { end, number }) = self.rewritten {
            write!(f, "-{:0DIGITS$}-{number:0DIGITS$}", end.get())?;
        }
        f.write_str(EXTENSION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cp_22_the_name_of_a_rewritten_segment_has_its_range_and_its_number() {
        let text = "00000000000000000005-00000000000000000090-00000000000000000002.log";
        let name = SegmentName { base: 5.into(), rewritten: Some(Rewritten { end: 90.into(), number: 2 }) };

        assert_eq!(name.to_string(), text);
        assert_eq!(SegmentName::parse(text.as_ref()), Some(name));
        for foreign in [text.replace("90", "05"), text.replace("02.", "2."), text.replace(".log", ".tmp.log")]
        {
            assert_eq!(SegmentName::parse(foreign.as_ref()), None, "{foreign}");
        }
    }
}
