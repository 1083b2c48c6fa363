//! Tests a foreign file or directory in place of a topic's directory. A delete moves it away and frees the name.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use narad_core::{
    internal::testkit::{CallKind, Failure, Fault, all_seeds, seed},
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::{
    broker::{Broker, default_plugins},
    serve::Server,
};
use reqwest::Method;
use serde_json::json;
use test_support::http_support::{Narad, config};

const TOPIC: &str = "/data/topics/t";
const MARKER: &str = "/data/topics/t/incarnation";

async fn produce(narad: &Narad, payload: &str) {
    narad.post("/v1/topics/t/produce?partition=0", payload.to_owned()).await.is(202);
}

/// Consumes the next message, which must be `expected`, and acks it.
async fn take(narad: &Narad, expected: &str) {
    let message = narad.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
    assert_eq!(message["payload"], expected);
    narad.settle("t", &message, "").await.is(204);
}

/// Creates the topic again, and asserts that it delivers exactly the new messages, before and after a restart.
async fn assert_usable(narad: Narad) -> tempfile::TempDir {
    narad.create("t").await;
    produce(&narad, "new").await;
    take(&narad, "new").await;
    produce(&narad, "newer").await;
    let narad = Narad::start_in(narad.stop().await, |_| ()).await;
    assert_eq!(narad.ready().await.json(), json!({"status": "ready"}));
    take(&narad, "newer").await;
    narad.get("/v1/topics/t/consume").await.is(204);
    narad.stop().await
}

/// Returns the only quarantined entry of `topics/`.
fn kept(dir: &Path) -> PathBuf {
    let entries = fs::read_dir(dir.join("topics")).unwrap().map(|entry| entry.unwrap().path());
    let mut stale = entries.filter(|path| path.to_string_lossy().contains("/t.stale-"));
    let kept = stale.next().expect("one is kept");
    assert_eq!(stale.next(), None);
    kept
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_marker_became_a_directory_is_deleted_and_its_name_works_again() {
    let narad = Narad::start().await;
    narad.create("t").await;
    produce(&narad, "taken").await;
    take(&narad, "taken").await;
    produce(&narad, "old").await;
    let marker = narad.dir.path().join("topics/t/incarnation");
    fs::remove_file(&marker).unwrap();
    fs::create_dir(&marker).unwrap();

    narad.send(Method::DELETE, "/v1/topics/t", "").await.is(204);

    let listed = narad.get("/v1/directories").await.is(200).json();
    assert_eq!(listed["directories"][0]["quarantined"], true, "{listed}");
    let dir = assert_usable(narad).await;
    assert!(kept(dir.path()).join("p00000").is_dir(), "the old messages are kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_directory_became_a_link_is_refused_until_it_is_deleted() {
    let narad = Narad::start().await;
    narad.create("t").await;
    produce(&narad, "taken").await;
    take(&narad, "taken").await;
    produce(&narad, "old").await;
    let dir = narad.stop().await;
    let (place, moved) = (dir.path().join("topics/t"), dir.path().join("moved"));
    fs::rename(&place, &moved).unwrap();
    symlink(&moved, &place).unwrap();

    let narad = Narad::start_in(dir, |_| ()).await;
    let ready = narad.ready().await.json();
    assert!(ready["degraded"][0].as_str().unwrap().contains("topics/t"), "{ready}");
    assert_eq!(fs::read_link(&place).unwrap(), moved, "the topic's messages may be behind the link");
    narad.send(Method::DELETE, "/v1/topics/t", "").await.is(204);

    let dir = assert_usable(narad).await;
    assert_eq!(fs::read_link(kept(dir.path())).unwrap(), moved);
    assert!(moved.join("p00000").is_dir(), "nothing behind the link is touched");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_gets_its_place_from_a_link_or_a_file_that_was_there() {
    for is_link in [true, false] {
        let narad = Narad::start().await;
        narad.ready().await;
        let place = narad.dir.path().join("topics/t");
        if is_link {
            symlink("/nowhere", &place).unwrap();
        } else {
            fs::write(&place, "notes").unwrap();
        }

        let dir = assert_usable(narad).await;

        let kept = kept(dir.path());
        assert_eq!(fs::read_link(&kept).is_ok(), is_link);
        assert!(is_link || fs::read(&kept).unwrap() == b"notes");
    }
}

/// Starts a server with its data on a simulated disk.
async fn start_on(disk: &SimDisk) -> Narad {
    let config = config(Path::new("/data"));
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(disk.process());
    let broker = Broker::open(Runtime::new(options), default_plugins().unwrap(), &config).await.unwrap();
    let server = Server::start_on(broker, config).await.unwrap();
    let client = test_support::clean_env::client_builder().timeout(Duration::from_secs(30)).build().unwrap();
    let narad = Narad { server, client, dir: tempfile::tempdir().unwrap() };
    narad.ready().await;
    narad
}

/// Returns a disk with a topic whose message was not consumed.
async fn used() -> SimDisk {
    let disk = SimDisk::new(seed());
    let narad = start_on(&disk).await;
    narad.create("t").await;
    produce(&narad, "taken").await;
    take(&narad, "taken").await;
    produce(&narad, "old").await;
    narad.stop().await;
    disk
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_at_any_call_of_such_a_delete_leaves_a_topic_to_delete_or_a_name_that_works() {
    let used = used().await;
    let misplaced: [fn(&SimDisk); 2] = [|disk| disk.plant_other(MARKER), |disk| disk.plant_other(TOPIC)];
    let step = if all_seeds() { 1 } else { 4 };
    for misplace in misplaced {
        for call in (1..).step_by(step) {
            let disk = used.fork();
            let narad = start_on(&disk).await;
            misplace(&disk);
            let cut = disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
            let answer = narad.send(Method::DELETE, "/v1/topics/t", "").await;
            let interrupted = disk.fired(cut) > 0;
            disk.power_loss();
            disk.clear_faults();
            drop(narad);

            let narad = start_on(&disk).await;
            if narad.get("/v1/topics/t").await.status == 200 {
                assert_ne!(answer.status, 204, "call {call}: a deleted topic came back");
                narad.send(Method::DELETE, "/v1/topics/t", "").await.is(204);
            }
            narad.create("t").await;
            produce(&narad, "new").await;
            take(&narad, "new").await;
            narad.get("/v1/topics/t/consume").await.is(204);
            drop(narad);
            if !interrupted {
                answer.is(204);
                assert!(call > 5, "the delete made only {call} calls");
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_that_cannot_be_freed_is_named_by_the_delete_and_by_the_next_creation() {
    let disk = used().await;
    let narad = start_on(&disk).await;
    disk.plant_other(TOPIC);
    let stuck = disk.inject(Fault::fail(CallKind::Rename, Failure::AccessDenied).named("t.*").onwards());

    let deleted = narad.send(Method::DELETE, "/v1/topics/t", "").await.error(500);
    let created = narad.post("/v1/topics", r#"{"name":"t"}"#).await.error(500);

    assert!(deleted.contains("topic t is deleted") && deleted.contains(TOPIC), "{deleted}");
    assert!(created.contains(TOPIC), "{created}");
    narad.get("/v1/topics/t").await.error(404);
    disk.remove_fault(stuck);
    narad.create("t").await;
    produce(&narad, "new").await;
    take(&narad, "new").await;
    narad.stop().await;
}
