//! Tests checkpoints that run while the directory changes or is taken over.

use std::{sync::Barrier, thread};

use narad_core::clock::Clock;

use super::*;

#[test]
fn sh_02_a_checkpoint_has_no_trace_of_a_file_that_was_removed_meanwhile() {
    // Too large to share an object, so it is read after the other files.
    let large = vec![7; 9 << 20];
    for wait in (0..600).step_by(30) {
        simulate(async {
            let (disk, bucket) = (SimDisk::new(0), SimBucket::new(wait, Faults::default()));
            let owned = owner(&disk, &bucket).await;
            for (name, content) in [("small", &large[..9]), ("large", &large)] {
                owned.open(&path(name), OpenMode::CreateNew).unwrap().write_all_at(content, 0).unwrap();
            }
            let changes = owned.shared.state.lock().next;
            owned.shared.send_until(changes).await.unwrap();
            bucket.set_faults(Faults { delay: Duration::from_millis(100), ..Faults::default() });
            let removal = async {
                sleep(Duration::from_millis(wait)).await;
                owned.remove_file(&path("large")).unwrap();
            };
            let (checkpoint, ()) = tokio::join!(owned.shared.checkpoint(), removal);
            checkpoint.unwrap();

            let next = own_directory(&SimDisk::new(1), &bucket).await.unwrap();
            let found = directory_of(&next).await.unwrap().remove("large").flatten();
            assert!(found.is_none_or(|found| found == large), "removed after {wait} ms");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn sh_05_an_owner_that_was_replaced_deletes_nothing() {
    let (bucket, content) = with_a_segment().await;
    let old = owner(&SimDisk::new(1), &bucket).await;
    create(&old, "state", b"abc");
    old.shared.send().await.unwrap();
    own_directory(&SimDisk::new(2), &bucket).await.unwrap();

    let checkpoint = checkpoint(&old.shared).await;
    assert!(matches!(checkpoint, Err(Error::Replaced)), "{checkpoint:?}");

    let last = own_directory(&SimDisk::new(3), &bucket).await.unwrap();
    let found = directory_of(&last).await.unwrap();
    assert_eq!(found["state"].as_deref(), Some(&b"abc"[..]));
    assert!(found["0.log"].as_deref() == Some(&content));
}

/// Pauses the thread `writer` between changing a file and recording the change. The test resumes it by waiting on the
/// barrier twice.
#[derive(Debug)]
struct StoppingClock(Arc<Barrier>);

impl Clock for StoppingClock {
    fn unix_ms(&self) -> i64 {
        if thread::current().name() == Some("writer") {
            self.0.wait();
            self.0.wait();
        }
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_02_a_checkpoint_waits_for_a_change_that_has_begun() {
    let (disk, bucket, barrier) =
        (SimDisk::new(0), SimBucket::new(0, Faults::default()), Arc::new(Barrier::new(2)));
    let mut shared = own_directory(&disk, &bucket).await.unwrap();
    Arc::get_mut(&mut shared).unwrap().clock = Arc::new(StoppingClock(Arc::clone(&barrier)));
    let owned = BucketDisk { shared: Arc::clone(&shared), tasks: Vec::new() };
    let file = owned.open(&path("state"), OpenMode::CreateNew).unwrap();
    let writing =
        thread::Builder::new().name("writer".into()).spawn(move || file.write_all_at(b"abc", 0).unwrap());
    barrier.wait();

    let checkpoint = tokio::spawn(async move { shared.checkpoint().await });

    sleep(Duration::from_millis(200)).await;
    assert!(!checkpoint.is_finished(), "it has bytes that the log does not know");
    barrier.wait();
    writing.unwrap().join().unwrap();
    checkpoint.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sync_of_an_uploaded_file_needs_no_change_to_end() {
    let (disk, bucket) = (SimDisk::new(0), SimBucket::new(0, Faults::default()));
    disk.plant(path("state"), b"abc".to_vec());
    let owned = owner(&disk, &bucket).await;
    assert_eq!(owned.shared.state.lock().next, 0);

    owned.open(&path("state"), OpenMode::Read).unwrap().sync_data().unwrap();
}
