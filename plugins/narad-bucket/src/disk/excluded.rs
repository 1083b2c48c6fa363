//! Directories whose content stays on the local disk.
//!
//! The file [`MARKER`] in such a directory says that its content is the original, not a copy of the bucket. It is
//! removed only when the bucket has everything. The marker contains the directory's id. If another machine has
//! recreated the directory, the ids differ and this directory is obsolete.

use std::{io, path::Path, sync::Arc, time::Duration};

use narad_core::{
    disk::{Disk, FileKind, Metadata, OpenMode},
    internal::{DiskExt, FileExt, if_there},
};
use tokio::time::sleep;

use super::{
    blocking::run_blocking,
    change::{Exclude, Kind},
    state::{Shared, State, is_of_file_system, replaced},
    tree::Name,
};
use crate::Error;

/// The name of the marker. `Store::snapshot` in narad-core and `narad restore` have it too.
pub(super) const MARKER: &str = "NOT-IN-BUCKET";
/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the id of a local directory, if its content is the original.
pub(super) fn id_of(disk: &dyn Disk, dir: &Path) -> io::Result<Option<u64>> {
    let text = if_there(disk.read_small(&dir.join(MARKER), 64))?;
    // An incomplete marker belongs to a directory that was never used.
    Ok(text.map(|text| String::from_utf8_lossy(&text).trim().parse().unwrap_or_default()))
}

/// Marks the content of a local directory as the original, and returns its id.
fn mark(disk: &dyn Disk, dir: &Path) -> io::Result<u64> {
    if let Some(id) = id_of(disk, dir)?.filter(|&id| id != 0) {
        return Ok(id);
    }
    let id = getrandom::u64().map_err(io::Error::other)?.max(1);
    write_marker(disk, dir, id).map(|()| id)
}

pub(super) fn write_marker(disk: &dyn Disk, dir: &Path, id: u64) -> io::Result<()> {
    unmark(disk, dir)?;
    let file = disk.open(&dir.join(MARKER), OpenMode::CreateNew)?;
    file.write_all_at(format!("{id}\n").as_bytes(), 0).map_err(|(_, error)| error)?;
    file.sync_data()?;
    disk.sync_dir(dir)
}

/// Removes the marker from a local directory, if there is one.
pub(super) fn unmark(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match if_there(disk.remove_file(&dir.join(MARKER)))? {
        Some(()) => disk.sync_dir(dir),
        None => Ok(()),
    }
}

/// Returns the local file or directory at `path`, and everything in it. Each directory precedes its contents.
pub(super) fn walk(disk: &dyn Disk, root: &Path, path: &str) -> io::Result<Vec<(String, Metadata)>> {
    let metadata = disk.metadata(&root.join(path))?;
    let mut found = vec![(path.to_owned(), metadata)];
    match metadata.kind {
        FileKind::File => {}
        FileKind::Directory => {
            let named = |error: io::Error| io::Error::new(error.kind(), format!("{path}: {error}"));
            for entry in disk.list(&root.join(path)).map_err(named)? {
                let name =
                    entry.name.to_str().ok_or_else(|| io::Error::other("a name is not valid UTF-8"))?;
                if name != MARKER && !is_of_file_system(name) {
                    found.extend(walk(disk, root, &format!("{path}/{name}"))?);
                }
            }
        }
        FileKind::Other => {
            let reason = format!("{path} is neither a file nor a directory");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
    }
    Ok(found)
}

impl Shared {
    /// Marks the content of a local directory as the original, makes its name durable, and returns its id.
    pub(super) fn mark(&self, dir: &Path) -> io::Result<u64> {
        let id = mark(&*self.local, dir)?;
        // These were not synced while they had only copies.
        let mut above = dir.ancestors().skip(1).take_while(|above| above.starts_with(&self.dir));
        above.try_for_each(|above| self.local.sync_dir(above))?;
        Ok(id)
    }

    /// Like [`mark`](Self::mark), for a directory that was just created. Removes it after a failure: a retry would use it
    /// without an id, and the next start would set it aside.
    pub(super) fn mark_new(&self, dir: &Path) -> io::Result<u64> {
        self.mark(dir).inspect_err(|_| {
            _ = self.local.remove_file(&dir.join(MARKER));
            _ = self.local.remove_dir(dir);
        })
    }

    /// Returns true if the bucket keeps everything in a directory, so that its local names need not be durable.
    pub(super) fn has_only_copies(&self, dir: &str) -> bool {
        let holds_originals = |state: &State| {
            state.tree.holds_excluded(dir)
                || state.joining.keys().any(|path| Path::new(path).starts_with(dir))
        };
        !dir.is_empty() && self.is_kept_dir(dir) && !holds_originals(&self.state.lock())
    }

    /// Looks up a file by name. In an excluded directory, this also finds files that another program has added.
    pub(super) fn find_or_add(&self, name: &str, path: &Path) -> io::Result<Option<u64>> {
        if let Some(found) = self.find(name) {
            return Ok(Some(found));
        }
        // A backup reads the marker. It must stay out of the tree, because it is removed behind the tree's back.
        if path.ends_with(MARKER) || !self.state.lock().tree.is_inside_excluded(name) {
            return Ok(None);
        }
        let _names = self.names.lock();
        let metadata = if_there(self.local.metadata(path))?;
        if let Some(metadata) = metadata.filter(|metadata| metadata.kind == FileKind::File) {
            self.state.lock().tree.add(vec![(name.to_owned(), metadata)]);
        }
        Ok(self.find(name))
    }

    /// See [`Replica::exclude`](narad_core::internal::Replica::exclude).
    pub(super) fn exclude(&self, name: &str) -> io::Result<()> {
        let _names = self.names.lock();
        let (is_excluded, is_known) = {
            let tree = &self.state.lock().tree;
            (tree.is_excluded(name), tree.get(name).is_some())
        };
        if is_known && !is_excluded {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("the bucket has {name}")));
        }
        let (path, dir) = (name.to_owned(), self.dir.join(name));
        if if_there(self.local.metadata(&dir))?.is_none() {
            return if is_excluded { Ok(()) } else { self.record(Kind::Exclude(Exclude { path, id: 0 })) };
        }
        // Another program may have put a directory under a name that is excluded already.
        let recorded = self.state.lock().tree.excluded_id(name);
        if is_excluded && (recorded.is_none() || recorded == id_of(&*self.local, &dir)?) {
            return Ok(());
        }
        let id = self.mark(&dir)?;
        self.record(Kind::Exclude(Exclude { path, id }))?;
        let found = walk(&*self.local, &self.dir, name)?;
        self.state.lock().tree.add(found);
        Ok(())
    }

    /// See [`Replica::include`](narad_core::internal::Replica::include).
    pub(super) async fn include(self: &Arc<Self>, name: String) -> io::Result<()> {
        let (shared, dir) = (Arc::clone(self), name.clone());
        let Some(id) = run_blocking(move || shared.begin_to_include(&dir)).await?? else { return Ok(()) };
        self.objects.lock().unreadable.clear();
        // Each checkpoint stores a part of the directory. The first one that has all of it names it.
        loop {
            match self.checkpoint().await {
                Ok(lacking) if !lacking.contains(&name) => break,
                Ok(_) => self.check_is_readable(&name)?,
                Err(Error::Replaced) => return Err(replaced()),
                Err(error) => {
                    tracing::warn!(%error, dir = name, "a directory could not be copied to the bucket; trying again");
                    sleep(PAUSE).await;
                }
            }
        }
        let shared = Arc::clone(self);
        run_blocking(move || shared.end_to_include(&name, id)).await?
    }

    /// Fails if a checkpoint could not read a file in the directory.
    fn check_is_readable(&self, dir: &str) -> io::Result<()> {
        let unreadable = self.objects.lock().unreadable.clone();
        let is_inside =
            |file| self.with_file(file, |file| Path::new(&file.path).starts_with(dir)) == Some(true);
        unreadable
            .into_iter()
            .find(|(file, _)| is_inside(*file))
            .map_or(Ok(()), |(_, why)| Err(io::Error::other(why)))
    }

    /// Begins to record the changes of a directory, and returns its id. `None` if there is nothing to copy.
    fn begin_to_include(&self, name: &str) -> io::Result<Option<u64>> {
        let _names = self.names.lock();
        let _writes = self.writes.write();
        let is_excluded = {
            let state = self.state.lock();
            let is_excluded = state.tree.is_excluded(name);
            if !is_excluded && state.tree.get(name) == Some(Name::Dir) {
                return Ok(state.joining.get(name).copied());
            }
            is_excluded
        };
        let dir = self.dir.join(name);
        if if_there(self.local.metadata(&dir))?.is_none() {
            if is_excluded {
                self.record(Kind::Remove(name.to_owned()))?;
            }
            return Ok(None);
        }
        // If this process dies before it finishes, the next one must not mistake the directory for a copy.
        let id = self.mark(&dir)?;
        let found = walk(&*self.local, &self.dir, name)?;
        let mut state = self.state.lock();
        state.tree.remove(name);
        state.tree.add(found);
        state.joining.insert(name.to_owned(), id);
        Ok(Some(id))
    }

    /// Finishes including a directory by removing its marker, unless the name now refers to another directory.
    fn end_to_include(&self, name: &str, id: u64) -> io::Result<()> {
        let _names = self.names.lock();
        let dir = self.dir.join(name);
        if id_of(&*self.local, &dir)? == Some(id) {
            self.list_folders(&self.folders_from(name));
            unmark(&*self.local, &dir)?;
        }
        let mut state = self.state.lock();
        if state.joining.get(name) == Some(&id) {
            state.joining.remove(name);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    //! Random histories of an excluded directory that is included at some moment. Its owners die, lose their disk or their
    //! power, and come back. Every byte that was synced must be there, or the directory must be missing as a whole.

    use std::cell::RefCell;

    use narad_core::{
        internal::{
            Replica,
            testkit::{Failure, Fault},
        },
        testkit::SimDisk,
    };
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use tokio::time::{Instant, timeout, timeout_at};

    use super::*;
    use crate::{
        BucketDisk,
        disk::tests::{DIR, content_of, for_seeds, is_from_a_loss, own_directory, simulate},
        testkit::{Faults, SimBucket},
    };

    const TOPIC: &str = "/data/topic";
    const FILES: [&str; 2] = ["/data/topic/0.log", "/data/topic/state"];

    #[derive(Debug, Default)]
    struct Truth {
        /// Incremented when the loss of the directory is accepted and a new one is created.
        generation: usize,
        /// The number of bytes of each file that a sync has made durable.
        synced: [usize; 2],
        is_included: bool,
        /// The disk on which the directory was created.
        home: Option<usize>,
        /// How often the directory was missing, was included, and was found on another disk.
        counts: [usize; 3],
    }

    /// Returns the byte that every file has at this offset.
    fn byte(generation: usize, at: usize) -> u8 {
        u8::try_from((at + generation * 91) % 250 + 1).unwrap()
    }

    async fn take_over(disk: &SimDisk, bucket: &SimBucket) -> BucketDisk {
        loop {
            match own_directory(disk, bucket).await {
                Ok(shared) => return BucketDisk { shared, tasks: Vec::new() },
                Err(Error::Damaged { at, reason }) => panic!("{at} {reason}"),
                Err(error) if is_from_a_loss(&error) => panic!("{error}"),
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Simulates one process, on the disk with this index.
    async fn own(
        disks: &[SimDisk; 2],
        index: usize,
        bucket: &SimBucket,
        truth: &RefCell<Truth>,
        mut rng: StdRng,
    ) {
        let owned = take_over(&disks[index], bucket).await;
        let shared = &owned.shared;
        let is_missing = owned.metadata(Path::new(TOPIC)).is_err();
        let gives_up =
            is_missing && truth.borrow().home.is_some_and(|home| home != index) && rng.random_bool(0.3);
        if gives_up && !truth.borrow().is_included {
            let mut truth = truth.borrow_mut();
            *truth = Truth { generation: truth.generation + 1, counts: truth.counts, ..Truth::default() };
        }
        if truth.borrow().home.is_none() {
            shared.exclude("topic").unwrap();
            let end = shared.state.lock().next;
            let Ok(()) = shared.send_until(end).await else { return };
            _ = owned.create_dir(Path::new(TOPIC));
            owned.sync_dir(Path::new(DIR)).unwrap();
            truth.borrow_mut().home = Some(index);
        } else if is_missing {
            let mut truth = truth.borrow_mut();
            assert!(truth.home != Some(index) && !truth.is_included, "the directory is gone");
            let rest = shared.state.lock().tree.names().next().map(|(path, _)| path.to_owned());
            assert_eq!(rest, None, "a part of the directory");
            truth.counts[0] += 1;
            return;
        }
        let (generation, synced) = {
            let mut truth = truth.borrow_mut();
            truth.counts[2] += usize::from(truth.home != Some(index));
            (truth.generation, truth.synced)
        };
        let mut files = Vec::new();
        for (path, synced) in FILES.iter().zip(synced) {
            let name = shared.name_of(Path::new(path)).unwrap().unwrap();
            let found = shared.find(&name);
            let content = match found {
                Some(file) => {
                    let Ok(content) = content_of(shared, file).await else { return };
                    let Ok(()) = shared.fetch(file).await else { return };
                    content
                }
                None => Vec::new(),
            };
            assert!(content.len() >= synced, "{path}: {} bytes of {synced}", content.len());
            for (at, &found) in content.iter().take(synced).enumerate() {
                assert_eq!(found, byte(generation, at), "{path} at {at}");
            }
            let mode = if found.is_some() { OpenMode::ReadWrite } else { OpenMode::CreateNew };
            let file = owned.open(Path::new(path), mode).unwrap();
            // Something after the last sync may have survived in part.
            file.set_len(synced as u64).unwrap();
            files.push((file, synced));
        }
        owned.sync_dir(Path::new(TOPIC)).unwrap();
        owned.sync_dir(Path::new(DIR)).unwrap();
        let sending = async {
            while shared.send().await.is_ok() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        let mut other_rng = StdRng::seed_from_u64(rng.random());
        let checkpoints = async {
            loop {
                sleep(Duration::from_millis(other_rng.random_range(1..400))).await;
                _ = shared.checkpoint().await;
                _ = shared.clean_up().await;
            }
        };
        let begin = Duration::from_millis(rng.random_range(0..6000));
        let include = async {
            sleep(begin).await;
            owned.include(TOPIC.into()).await.unwrap();
            let mut truth = truth.borrow_mut();
            truth.counts[1] += usize::from(!truth.is_included);
            truth.is_included = true;
        };
        let changes = async {
            loop {
                sleep(Duration::from_millis(rng.random_range(0..30))).await;
                if rng.random_bool(0.1) {
                    let new = Path::new(TOPIC).join(rng.random::<u32>().to_string());
                    _ = owned.open(&new, OpenMode::CreateNew);
                }
                let which = rng.random_range(0..2);
                let (file, len) = &mut files[which];
                let new: Vec<u8> =
                    (*len..*len + rng.random_range(1..20)).map(|at| byte(generation, at)).collect();
                if let Ok(written) = file.write_at(&new, *len as u64) {
                    *len += written;
                }
                if rng.random_bool(0.3) {
                    while file.sync_data().is_err() {
                        sleep(Duration::from_millis(5)).await;
                    }
                    truth.borrow_mut().synced[which] = *len;
                }
            }
        };
        tokio::join!(sending, checkpoints, include, changes);
    }

    async fn history(seed: u64) -> [usize; 3] {
        let mut rng = StdRng::seed_from_u64(seed);
        let faults = Faults {
            delay: Duration::from_millis(rng.random_range(1..50)),
            refused: rng.random_range(0.0..0.1),
            unanswered: rng.random_range(0.0..0.1),
            ..Faults::default()
        };
        let bucket = SimBucket::new(seed, faults);
        let truth = RefCell::new(Truth::default());
        let disks = [SimDisk::new(seed), SimDisk::new(seed + 1)];
        let mut index = 0;
        for _ in 0..rng.random_range(2..7) {
            let death = Instant::now() + Duration::from_millis(rng.random_range(500..8000));
            let life = own(&disks, index, &bucket, &truth, StdRng::seed_from_u64(rng.random()));
            _ = timeout_at(death, life).await;
            if rng.random() {
                disks[index].crash_process();
            } else {
                disks[index].power_loss();
            }
            index = rng.random_range(0..2);
        }
        truth.into_inner().counts
    }

    #[tokio::test(start_paused = true)]
    async fn sh_03_a_directory_whose_creation_failed_once_survives_a_restart() {
        for call in 1.. {
            let (disk, bucket) = (SimDisk::new(call), SimBucket::new(call, Faults::default()));
            let owned = take_over(&disk, &bucket).await;
            owned.shared.exclude("topic").unwrap();
            let fault = disk.inject(Fault::fail_all(Failure::Io).at(call));
            _ = owned.create_dir(Path::new(TOPIC));
            if disk.fired(fault) == 0 {
                return assert!(call > 5, "the marker takes several calls");
            }

            _ = owned.create_dir(Path::new(TOPIC));
            owned.open(Path::new(FILES[0]), OpenMode::CreateNew).unwrap();
            let end = owned.shared.state.lock().next;
            owned.shared.send_until(end).await.unwrap();
            disk.crash_process();

            assert!(take_over(&disk, &bucket).await.metadata(Path::new(FILES[0])).is_ok(), "call {call}");
        }
    }

    #[test]
    fn sh_03_a_directory_that_is_included_is_there_as_a_whole_or_not_at_all() {
        let run = |seed| simulate(async { timeout(Duration::from_secs(3600), history(seed)).await.unwrap() });
        let has_each: fn(&[[usize; 3]]) -> bool =
            |all| (0..3).all(|event| all.iter().any(|counts| counts[event] > 0));

        let counts = for_seeds(3, run, has_each);

        assert!(counts.len() == 1 || has_each(&counts), "{counts:?}");
    }
}
