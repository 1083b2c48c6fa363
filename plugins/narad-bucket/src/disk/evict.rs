//! Evicts local copies of segments that are stored in the bucket, when they take too much space.

use std::{io, sync::Arc};

use super::{
    extents::Source,
    state::Shared,
    tree::{FileState, is_segment},
};

impl FileState {
    /// Returns true if the file is completely stored in data objects and is not open.
    fn is_spare(&self) -> bool {
        let is_stored = |(_, source)| matches!(source, Some(Source::Stored { .. }));
        self.is_local
            && self.open_handles == 0
            && self.len > 0
            && is_segment(&self.path)
            && self.extents.parts(0..self.len).into_iter().all(is_stored)
    }
}

impl Shared {
    /// Removes local copies, least recently opened first, until all files take at most `limit` bytes.
    pub(super) fn evict(&self, limit: u64) -> io::Result<()> {
        let (mut bytes, mut spare) = (0, Vec::new());
        for (number, file) in self.state.lock().tree.files().filter(|(_, file)| file.is_local) {
            bytes += file.len;
            if file.is_spare() {
                spare.push((file.last_opened, number));
            }
        }
        spare.sort_unstable();
        for (_, number) in spare {
            if bytes <= limit {
                break;
            }
            let _names = self.names.lock();
            let path = {
                let mut state = self.state.lock();
                let Some(file) = state.tree.file_mut(number).filter(|file| file.is_spare()) else { continue };
                file.is_local = false;
                bytes = bytes.saturating_sub(file.len);
                self.dir.join(&file.path)
            };
            self.local.remove_file(&path)?;
        }
        Ok(())
    }

    /// Marks a file as open, which protects its local copy from eviction.
    pub(super) fn mark_open(self: &Arc<Self>, file: u64) -> OpenGuard {
        let mut state = self.state.lock();
        state.open_count += 1;
        let open_count = state.open_count;
        if let Some(file) = state.tree.file_mut(file) {
            file.last_opened = open_count;
            file.open_handles += 1;
        }
        OpenGuard { shared: Arc::clone(self), file }
    }
}

/// Keeps a file marked as open until it is dropped.
#[derive(Debug)]
pub(super) struct OpenGuard {
    pub(super) shared: Arc<Shared>,
    pub(super) file: u64,
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        if let Some(file) = self.shared.state.lock().tree.file_mut(self.file) {
            file.open_handles -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, time::Duration};

    use narad_core::{
        disk::{Disk, OpenMode},
        testkit::SimDisk,
    };

    use super::*;
    use crate::{
        BucketDisk, Local, Options,
        testkit::{Faults, SimBucket},
    };

    #[tokio::test(start_paused = true)]
    async fn sh_07_a_local_copy_goes_when_the_bucket_has_it_and_an_object_when_its_segment_goes() {
        let (disk, bucket) = (SimDisk::new(7), SimBucket::new(7, Faults::default()));
        let local = Local { disk: Arc::new(disk.process()), dir: "/data".into() };
        let (prefix, options) = ("a".into(), Options::default());
        let shared = Shared::take_over(local, Arc::new(bucket), &prefix, options).await.unwrap();
        let disk = BucketDisk { shared, tasks: Vec::new() };
        let (shared, path) = (&disk.shared, Path::new("/data/0.log"));
        let content = vec![7; 1 << 20];
        let write = |at: u64| disk.open(path, OpenMode::ReadWrite)?.write_at(&content, at);
        let is_local = || shared.find("0.log").unwrap().is_local;
        drop(disk.open(path, OpenMode::CreateNew).unwrap());

        write(0).unwrap();
        shared.evict(0).unwrap();
        assert!(is_local(), "only the log has it");
        shared.checkpoint().await.unwrap();
        write(1 << 20).unwrap();
        shared.evict(0).unwrap();
        assert!(is_local(), "the bucket has only a part of it");
        shared.checkpoint().await.unwrap();
        let open = disk.open(path, OpenMode::ReadWrite).unwrap();
        shared.evict(0).unwrap();
        assert!(is_local(), "it is open");
        drop(open);
        shared.evict(2 << 20).unwrap();
        assert!(is_local(), "there is enough space");
        shared.evict(0).unwrap();
        assert!(!is_local());
        let file = shared.find("0.log").unwrap().file;
        assert_eq!(shared.content(file, 0..2 << 20).await.unwrap(), [&content[..], &content].concat());

        let bytes = || shared.objects();
        assert_eq!(bytes().await.unwrap().values().sum::<u64>(), 2 << 20);
        disk.remove_file(path).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        shared.checkpoint().await.unwrap();
        assert_eq!(bytes().await.unwrap().len(), 0);
    }
}
