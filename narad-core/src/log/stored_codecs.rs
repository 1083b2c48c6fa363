//! Finds the codecs of a partition's segments. The log can be open or closed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::{Log, listing::list_segments};
use crate::{
    error::{Error, Result},
    format::CodecNumber,
    runtime::Runtime,
    segment::stored_codecs,
};

/// The codecs found in a partition's sealed segments, so that each segment is read only once. The key is the segment's
/// path; the value holds the length of the file at that time.
#[derive(Debug, Default)]
pub(crate) struct KnownCodecs(BTreeMap<PathBuf, (u64, BTreeSet<CodecNumber>)>);

impl KnownCodecs {
    /// Returns the codecs of all frames in the partition's directory; `None` if one of them is of a newer format.
    pub(crate) fn look(&mut self, runtime: &Runtime, dir: &Path) -> Result<Option<BTreeSet<CodecNumber>>> {
        let disk = &**runtime.disk();
        let segments = list_segments(disk, dir)?;
        let mut all = BTreeSet::new();
        self.0.retain(|path, _| segments.iter().any(|segment| segment.path == *path));
        let ends = segments.iter().skip(1).map(|next| Some(next.base)).chain([None]);
        for (segment, end) in segments.iter().zip(ends) {
            if let Some((len, codecs)) = self.0.get(&segment.path)
                && *len == segment.len
            {
                all.extend(codecs);
                continue;
            }
            // A pass rewrites a segment with the present codec.
            let Some((file, len)) = segment.open_throttled(runtime)? else { continue };
            let bounds = segment.bounds(end);
            let read = |error| Error::io("read", &segment.path, error);

            let Some(codecs) = stored_codecs(&file, len, segment.base, bounds).map_err(read)? else {
                return Ok(None);
            };
            all.extend(&codecs);
            // The last segment may get more frames.
            if end.is_some() {
                self.0.insert(segment.path.clone(), (segment.len, codecs));
            }
        }
        Ok(Some(all))
    }
}

impl Log {
    /// Returns true if frames that are already encoded may still be written, or may come back after a crash. Waits for
    /// a commit in progress, and flushes the tail.
    pub(crate) fn has_unsettled_frames(&self) -> bool {
        self.flush().is_err() || self.0.writer.lock().has_pending() || self.is_poisoned()
    }
}
