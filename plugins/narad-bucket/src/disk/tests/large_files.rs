//! A checkpoint stores what has changed in a large file that is no segment, such as that of the metadata.

use super::*;

const LEN: usize = 4 << 20;

/// An owner of a directory with one file, and what that file must contain.
struct Owner {
    bucket: SimBucket,
    disk: BucketDisk,
    content: Vec<u8>,
}

impl Owner {
    async fn of_a_large_file() -> Self {
        let bucket = SimBucket::new(0, Faults::default());
        let disk = owner(&SimDisk::new(0), &bucket).await;
        disk.open(&path("file"), OpenMode::CreateNew).unwrap();
        let mut owner = Self { bucket, disk, content: Vec::new() };
        owner.write(0, &Vec::from_iter((1..=250).cycle().take(LEN)));
        owner.store().await;
        owner
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        let file = self.disk.open(&path("file"), OpenMode::ReadWrite).unwrap();
        file.write_all_at(bytes, at as u64).unwrap();
        self.content.resize(self.content.len().max(at + bytes.len()), 0);
        self.content[at..at + bytes.len()].copy_from_slice(bytes);
    }

    /// Makes a checkpoint, and returns the bytes that were written for it.
    async fn store(&self) -> u64 {
        let before = self.bucket.written_bytes();
        checkpoint(&self.disk.shared).await.unwrap();
        self.bucket.written_bytes() - before
    }

    /// Returns the number of the file's pieces. Each must be whole, or the next owner could not check it.
    fn pieces(&self) -> usize {
        let state = self.disk.shared.state.lock();
        let (_, file) = state.tree.files().next().unwrap();
        assert!(file.extents.iter().all(|extent| extent.whole_piece().is_some()));
        file.extents.iter().count()
    }

    /// Lets a new owner with an empty disk read the file. Returns the number of its requests.
    async fn be_replaced(&mut self) -> usize {
        let before = self.bucket.requests();
        let shared = own_directory(&SimDisk::new(1), &self.bucket).await.unwrap();
        assert!(directory_of(&shared).await.unwrap()["file"].as_ref() == Some(&self.content));
        let requests = self.bucket.requests() - before;
        // A new owner learns of the older objects by its first audit.
        shared.audit().await.unwrap();
        self.disk = BucketDisk { shared, tasks: Vec::new() };
        requests
    }
}

#[tokio::test(start_paused = true)]
async fn overwritten_pages_cost_their_blocks_and_a_start_stays_cheap() {
    let (mut owner, mut rng) = (Owner::of_a_large_file().await, StdRng::seed_from_u64(0));
    assert_eq!(owner.pieces(), 1, "a file that is written once needs no blocks");
    owner.write(0, b"the first change cuts the file into blocks");
    owner.store().await;
    let mut written = 0;

    for round in 0..100 {
        owner.write(0, &[round; 320]);
        owner.write(rng.random_range(0..LEN - 4096), &[round; 4096]);
        written += owner.store().await;
        assert_eq!(owner.pieces(), 128);
        if round % 50 == 49 {
            let requests = owner.be_replaced().await;
            assert!(requests < 100, "{requests} requests");
        }
    }

    // Two or three blocks change in a round, and others move out of objects that are half unused.
    assert!(written / 100 < 200_000, "{written} bytes");
    let kept: usize = owner.bucket.sizes().iter().map(|(_, size)| size).sum();
    assert!(kept < 2 * LEN, "{kept} bytes");
}

#[tokio::test(start_paused = true)]
async fn a_file_that_grows_is_not_stored_again() {
    let mut owner = Owner::of_a_large_file().await;
    let mut written = 0;

    for round in 0..100 {
        owner.write(owner.content.len(), &[round; 1000]);
        written += owner.store().await;
    }

    assert!(written < 500_000, "{written} bytes");
    assert!(owner.pieces() < 20, "{} pieces", owner.pieces());
    owner.be_replaced().await;
}
