//! SH-08: reads of a segment that has no local copy.

use futures_util::future::join_all;
use object_store::ObjectStoreExt;

use super::*;

/// Returns a new owner of a segment of ones. Each of its pieces has one of these lengths and an object of its own.
async fn owner_of(pieces: &[usize]) -> (SimBucket, BucketDisk) {
    let bucket = SimBucket::new(0, Faults::default());
    let first = owner(&SimDisk::new(0), &bucket).await;
    let file = first.open(&path("0.log"), OpenMode::CreateNew).unwrap();
    for &len in pieces {
        file.write_all_at(&vec![1; len], file.len().unwrap()).unwrap();
        checkpoint(&first.shared).await.unwrap();
    }
    let second = owner(&SimDisk::new(0), &bucket).await;
    (bucket, second)
}

/// Reads one byte through a new handle.
async fn byte_at(owned: &BucketDisk, offset: u64) -> io::Result<u8> {
    let mut byte = [0];
    let file = OpenFile::open(&owned.shared, owned.shared.find("0.log").unwrap(), OpenMode::Read)?;
    file.read(&mut byte, offset).await.map(|_| byte[0])
}

#[tokio::test(start_paused = true)]
async fn sh_08_readers_at_the_same_place_share_one_request() {
    let (bucket, owned) = owner_of(&[400_000]).await;
    let before = bucket.requests();

    let bytes = join_all((0..20).map(|offset| byte_at(&owned, offset))).await;

    assert!(bytes.into_iter().all(|byte| byte.unwrap() == 1));
    assert_eq!(bucket.requests() - before, 1);
}

#[tokio::test(start_paused = true)]
async fn sh_08_a_read_sees_a_change_of_what_was_read_ahead() {
    let (_bucket, owned) = owner_of(&[400_000]).await;
    byte_at(&owned, 0).await.unwrap();

    owned.open(&path("0.log"), OpenMode::ReadWrite).unwrap().write_all_at(&[2], 9).unwrap();

    assert!(owned.shared.copy_of(owned.shared.find("0.log").unwrap()).is_none());
    assert_eq!(byte_at(&owned, 9).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn sh_08_a_missing_object_ahead_fails_no_read() {
    let (bucket, owned) = owner_of(&[300_000, 400_000]).await;
    let (second, _) = bucket.sizes().into_iter().find(|(_, size)| *size == 400_000).unwrap();
    bucket.delete(&second).await.unwrap();

    for offset in [0, 64 << 10, 128 << 10] {
        assert_eq!(byte_at(&owned, offset).await.unwrap(), 1);
    }
    byte_at(&owned, 300_000).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn sh_08_what_was_read_ahead_is_kept_only_while_it_is_read() {
    let (bucket, owned) = owner_of(&[400_000]).await;
    tokio::spawn(Arc::clone(&owned.shared).keep_up());
    byte_at(&owned, 0).await.unwrap();
    bucket.set_limits(Limits { denied: vec![crate::testkit::Right::Read], ..Limits::default() });

    for (pause, is_kept) in [(20, true), (20, true), (40, false)] {
        sleep(Duration::from_secs(pause)).await;
        assert_eq!(byte_at(&owned, 0).await.is_ok(), is_kept);
    }
}

/// Reads a byte a hundred times, each with a request. Returns the reads that made a local copy, which is then evicted.
async fn reads_that_copy(owned: &BucketDisk, offset: u64) -> Vec<u32> {
    let mut copies = Vec::new();
    for read in 1..=100 {
        assert_eq!(byte_at(owned, offset).await.unwrap(), 1);
        copies.extend(owned.shared.copy_of(owned.shared.find("0.log").unwrap()).map(|_| read));
        owned.shared.evict(0).await;
        sleep(Duration::from_secs(30)).await;
        owned.shared.windows.expire();
    }
    copies
}

#[tokio::test(start_paused = true)]
async fn sh_08_many_small_reads_make_a_local_copy_but_ever_more_rarely() {
    let (_bucket, owned) = owner_of(&[1_500_000]).await;

    assert!(reads_that_copy(&owned, 0).await.is_empty(), "the beginning does not count");
    let file = owned.shared.find("0.log").unwrap();
    assert!(!(0..16).any(|_| owned.shared.count_fetch(file, &(1 << 20..2 << 20))), "nor do large parts");
    assert_eq!(reads_that_copy(&owned, 1_200_000).await, [16, 32, 64]);
}

#[tokio::test(start_paused = true)]
async fn sh_08_small_reads_make_no_copy_that_is_too_large_to_keep() {
    let (bucket, _) = owner_of(&[1_500_000]).await;
    let options = Options { keep_local_bytes: 1_400_000, ..Options::default() };
    let shared = start(&SimDisk::new(0), &bucket, options).await.unwrap();

    assert!(reads_that_copy(&BucketDisk { shared, tasks: Vec::new() }, 1_200_000).await.is_empty());
}
