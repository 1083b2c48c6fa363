//! Measures the size of the data directory, at most once a minute because a measurement visits every file.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use narad_core::{
    disk::{Disk, FileKind},
    runtime::Runtime,
};
use parking_lot::Mutex;

/// How long a measurement stays valid.
const GOOD_FOR: Duration = Duration::from_secs(60);
/// How long a caller waits for a measurement.
const PATIENCE: Duration = Duration::from_secs(1);
/// Part of the name of every quarantined directory.
const QUARANTINED: &str = ".stale-";

/// The data directory and its last measurement.
#[derive(Debug)]
pub(in crate::shard) struct DataDir {
    dir: PathBuf,
    looked: Arc<Mutex<Looked>>,
}

#[derive(Debug, Default)]
struct Looked {
    seen: Option<(Duration, Seen)>,
    /// True while a measurement runs. It may hang on the disk, so no second one is started.
    looking: bool,
}

/// The result of a measurement.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Seen {
    /// Bytes of all files.
    pub(crate) bytes: u64,
    /// Quarantined directories of topics.
    pub(crate) quarantined: u64,
}

impl DataDir {
    pub(in crate::shard) fn new(dir: PathBuf) -> Self {
        Self { dir, looked: Arc::default() }
    }

    /// Returns the latest measurement, and measures first if one is due. `None` until the first measurement finishes.
    pub(in crate::shard) async fn look(&self, runtime: &Runtime) -> Option<Seen> {
        let now = runtime.clock().monotonic();
        let due = {
            let mut looked = self.looked.lock();
            let is_good = looked.seen.is_some_and(|(at, _)| now.saturating_sub(at) < GOOD_FOR);
            !is_good && !std::mem::replace(&mut looked.looking, true)
        };
        if due {
            let (disk, dir, looked) =
                (Arc::clone(runtime.disk()), self.dir.clone(), Arc::clone(&self.looked));
            let look = runtime.run_blocking("broker/metrics", move || {
                let mut seen = Seen::default();
                walk(&*disk, &dir, &mut seen);
                let mut looked = looked.lock();
                (looked.seen, looked.looking) = (Some((now, seen)), false);
            });
            // The measurement goes on after the timeout.
            let _ = tokio::time::timeout(PATIENCE, look).await;
        }
        self.looked.lock().seen.map(|(_, seen)| seen)
    }
}

/// Adds the contents of `dir` to `seen`. Ignores entries that disappear meanwhile or cannot be read.
fn walk(disk: &dyn Disk, dir: &Path, seen: &mut Seen) {
    for entry in disk.list(dir).unwrap_or_default() {
        let path = dir.join(&entry.name);
        match entry.kind {
            FileKind::Directory => {
                seen.quarantined += u64::from(entry.name.to_string_lossy().contains(QUARANTINED));
                walk(disk, &path, seen);
            }
            FileKind::File => {
                let bytes = disk.metadata(&path).map_or(0, |metadata| metadata.len);
                seen.bytes = seen.bytes.saturating_add(bytes);
            }
            FileKind::Other => {}
        }
    }
}
