//! A cancelled open of a shard drops its files on a thread of tokio. This test needs no cluster, and runs on real time.

use std::{path::Path, sync::Arc, time::Duration};

use narad_bucket::{
    BucketDisk, Local, Options,
    testkit::{Faults, SimBucket},
};
use narad_core::{internal::testkit::seed, testkit::SimDisk};
use narad_meta::RedbMetaStore;

#[test]
fn dropping_an_open_metastore_does_not_wait_for_the_bucket() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let metastore = runtime.block_on(async {
        let local = Local { disk: Arc::new(SimDisk::new(seed())), dir: "/data".into() };
        let bucket = Arc::new(SimBucket::new(seed(), Faults::default()));
        let disk = BucketDisk::open(local, bucket, &"narad".into(), Options::default()).await.unwrap();
        let open = move || RedbMetaStore::open(Arc::new(disk), Path::new("/data/meta"));
        tokio::task::spawn_blocking(open).await.unwrap().unwrap()
    });
    let (dropped, is_dropped) = std::sync::mpsc::channel();

    // The runtime stands still, so nothing reaches the bucket.
    std::thread::spawn(move || {
        drop(metastore);
        dropped.send(())
    });

    is_dropped.recv_timeout(Duration::from_secs(30)).unwrap();
}
