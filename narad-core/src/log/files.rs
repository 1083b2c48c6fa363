//! The names of the files in a partition's directory.

use std::{
    ffi::OsStr,
    io,
    path::{Path, PathBuf},
};

use crate::{disk::Disk, format::Offset, internal::SegmentName};

/// The high watermark at the last close.
pub(crate) const HWM: &str = "hwm";
/// The committed frontier.
pub(crate) const CONSUMER_OFFSET: &str = "consumer.offset";
/// The frontier and what was settled above it.
pub(crate) const CONSUMER_AHEAD: &str = "consumer.ahead";
/// The offset below which the log was trimmed.
pub(super) const START: &str = "start";
/// Says that more than the last frame may be unsynced.
pub(super) const UNSYNCED: &str = "unsynced";
/// How far the log is compacted.
pub(super) const COMPACTION: &str = "compaction";

/// The end of the name of a segment that is still being written. It ends in `.log`, so that a replica treats it as one.
const UNFINISHED: &str = "tmp.log";

/// The file of the segment that begins at `base`.
pub(crate) fn segment_path(dir: &Path, base: Offset) -> PathBuf {
    dir.join(SegmentName { base, rewritten: None }.to_string())
}

/// Returns the first offset of the segment with that name, or `None` for any other name.
pub(crate) fn segment_base(name: &OsStr) -> Option<Offset> {
    SegmentName::parse(name).map(|name| name.base)
}

/// Returns the name under which the segment at `path` is written, until it is whole.
pub(super) fn unfinished_path(path: &Path) -> PathBuf {
    path.with_extension(UNFINISHED)
}

/// Returns true for a name that [`unfinished_path`] gives.
pub(super) fn is_unfinished(name: &OsStr) -> bool {
    let stem = name.to_str().and_then(|name| name.strip_suffix(UNFINISHED));
    stem.is_some_and(|stem| segment_base(format!("{stem}log").as_ref()).is_some())
}

/// Part of the names of segments that were set aside because they hold no record of their own.
const PASSED_OVER: &str = "passed-over";

/// Returns the name for a segment that is set aside.
pub(super) fn passed_over_name(disk: &dyn Disk, path: &Path) -> PathBuf {
    free_name(disk, path, PASSED_OVER)
}

/// Returns the first offset of the segment that was set aside under that name, or `None` for any other name.
pub(super) fn passed_over_base(name: &OsStr) -> Option<Offset> {
    let (segment, why) = name.to_str()?.rsplit_once('.')?;
    segment_base(OsStr::new(segment)).filter(|_| why.starts_with(PASSED_OVER))
}

/// Returns an unused name next to the segment at `path`. It contains `why` and is not a segment's name.
pub(super) fn free_name(disk: &dyn Disk, path: &Path, why: &str) -> PathBuf {
    let named = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{why}-{number}"));
        PathBuf::from(name)
    };
    let is_free =
        |name: &PathBuf| disk.metadata(name).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    (1..100).map(named).find(is_free).unwrap_or_else(|| named(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_as_strictly_as_they_are_written() {
        let base = |name: &str| segment_base(OsStr::new(name)).map(Offset::get);
        assert_eq!(base("00000000000000450832.log"), Some(450_832));
        assert_eq!(base("09223372036854775807.log"), Some(i64::MAX as u64));
        for foreign in [
            "0.log",
            "+0000000000000000001.log",
            "0000000000000000001.log",
            "00000000000000000001.LOG",
            "00000000000000000001.log.tmp",
            "99999999999999999999.log",
            "000000000000000000001.log",
            "hwm",
        ] {
            assert_eq!(base(foreign), None, "{foreign}");
        }
        let path = segment_path(Path::new("d"), Offset::new(17).unwrap());
        assert_eq!(path, Path::new("d/00000000000000000017.log"));
    }
}
