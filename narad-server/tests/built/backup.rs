//! Backs up the built binary under load, and checks what a restore returns.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Output,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde_json::Value;
use test_support::real_broker::{Attached, Broker, Client, can_trace};
#[cfg(feature = "bucket")]
use test_support::real_broker::{Store, serve};
use tokio::task::JoinHandle;

use super::disk_full::SmallDisk;

const PARTITIONS: u32 = 3;
const PRODUCERS: usize = 8;

/// Runs `narad` against a broker. Must not block the test's runtime for long, as that produces the load.
async fn narad(broker: &Broker, arguments: &[&str]) -> Output {
    let mut command = test_support::clean_env::narad();
    command.args(["--server", &broker.url()]).args(arguments);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

#[track_caller]
pub(crate) fn said(output: &Output, status: i32) -> String {
    let text = [&*output.stdout, &*output.stderr].concat();
    let text = String::from_utf8(text).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The messages that were answered with a 202.
type Accepted = Arc<Mutex<Vec<String>>>;

/// Produces until the tasks are stopped.
fn load(client: &Client, accepted: &Accepted) -> Vec<JoinHandle<()>> {
    let produce = |task: usize| {
        let (client, accepted) = (client.clone(), Arc::clone(accepted));
        tokio::spawn(async move {
            for n in 0.. {
                let payload = format!("m{task}.{n}");
                match client.try_produce("", &payload).await {
                    Some(status) => assert_eq!(status, 202),
                    None => return,
                }
                accepted.lock().push(payload);
            }
        })
    };
    (0..PRODUCERS).map(produce).collect()
}

async fn payloads(client: &Client) -> Vec<String> {
    client.settled().await;
    let mut found = Vec::new();
    for partition in 0..PARTITIONS {
        found.extend(client.replay(partition, 0).await.into_iter().map(|(_, payload)| payload.unwrap()));
    }
    found.sort();
    found
}

async fn until_accepted(accepted: &Accepted, count: usize) {
    until(|| accepted.lock().len() >= count).await;
}

async fn until(holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_has_every_message_that_was_accepted_before() {
    let dir = tempfile::tempdir().unwrap();
    let (backup, restored) = (dir.path().join("backups/one"), dir.path().join("restored"));
    let broker = Broker::start(&dir.path().join("data")).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");
    assert_eq!(client.produce("", "first").await.status, 202);
    let first: Value = serde_json::from_str(&client.consume("?wait=5s").await.body).unwrap();
    assert_eq!(client.ack(&first).await.status, 204);
    // After a restart, the position is certainly on disk.
    assert!(broker.terminate().await.success());
    let (broker, accepted) = (Broker::start(&dir.path().join("data")).await, Accepted::default());
    let tasks = load(&broker.client("orders"), &accepted);
    until_accepted(&accepted, 500).await;

    let before = accepted.lock().clone();
    let done = said(&narad(&broker, &["backup", text(&backup)]).await, 0);
    assert!(accepted.lock().len() > before.len(), "the broker serves meanwhile");
    tasks.iter().for_each(JoinHandle::abort);

    assert!(done.contains("backed up 1 topic "), "{done}");
    drop(broker);
    let restore = test_support::clean_env::narad()
        .args(["restore", text(&backup), "--data-dir", text(&restored)])
        .output()
        .unwrap();
    assert!(said(&restore, 0).contains("restored 1 topic "));
    let broker = Broker::start(&restored).await;
    let client = broker.client("orders");
    let found = payloads(&client).await;
    for payload in &before {
        let copies = found.iter().filter(|found| *found == payload).count();
        assert_eq!(copies, 1, "{payload}");
    }
    let consumed = client.drain().await;
    assert!(!consumed.contains(&first["payload"].as_str().unwrap().to_owned()), "its position came along");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_in_the_way_of_a_backup_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let broker = Broker::start(&data).await;
    let (one, inside) = (dir.path().join("one"), data.join("backup"));
    said(&narad(&broker, &["backup", text(&one)]).await, 0);
    let link = dir.path().join("link");
    std::os::unix::fs::symlink(data.join("topics"), &link).unwrap();
    for (to, reason) in [
        (text(&one), "it has files"),
        (text(&inside), "in the data directory"),
        (text(&link.join("backup")), "in the data directory"),
        ("b", "absolute"),
        ("s3://me:secret@bucket/b", "not in the URL"),
        ("s3://me:sec/ret@bucket/b", "not in the URL"),
        ("s3://bucket/b?key=secret", "not in the URL"),
        ("s3://bucket/b?key=my@secret", "not in the URL"),
    ] {
        let refused = said(&narad(&broker, &["backup", to]).await, 1);
        assert!(refused.contains(reason), "{refused}");
    }
    let restore = test_support::clean_env::narad()
        .args(["restore", text(&one), "--data-dir", text(&data)])
        .output()
        .unwrap();
    assert!(said(&restore, 1).contains("it has files"));
    let restore = test_support::clean_env::narad()
        .args(["restore", text(dir.path()), "--data-dir", "x"])
        .output()
        .unwrap();
    assert!(said(&restore, 1).contains("no backup, or an incomplete one"));
    let nowhere = said(&test_support::clean_env::narad().args(["restore", text(&one)]).output().unwrap(), 2);
    assert!(nowhere.contains("--data-dir <DIR>|--bucket <URL>|--topic <NAME>"), "{nowhere}");
}

/// Fills a partition with more than one segment.
async fn fill(client: &Client) {
    let payload = "x".repeat(1 << 20);
    for _ in 0..70 {
        assert_eq!(client.produce("?partition=0", &payload).await.status, 202);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sealed_segments_are_linked_or_copied_and_a_full_target_harms_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(&dir.path().join("data")).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");
    fill(&client).await;

    let linked = said(&narad(&broker, &["backup", text(&dir.path().join("linked"))]).await, 0);
    assert!(linked.contains("MiB linked"), "{linked}");
    let log = "data/topics/orders/p00000/00000000000000000000.log";
    assert!(fs::metadata(dir.path().join("linked").join(log)).unwrap().len() > 60 << 20);

    if let Some(disk) = SmallDisk::mount(200) {
        let copied = said(&narad(&broker, &["backup", text(&disk.data())]).await, 0);
        assert!(!copied.contains("linked"), "{copied}");
        let same = fs::read(dir.path().join("linked").join(log)).unwrap()
            == fs::read(disk.data().join(log)).unwrap();
        assert!(same);
    }
    if let Some(disk) = SmallDisk::mount(20) {
        let full = said(&narad(&broker, &["backup", text(&disk.data())]).await, 1);
        assert!(full.contains("No space left") || full.contains("the disk is full"), "{full}");
        assert_eq!(fs::read_dir(disk.data()).unwrap().count(), 0, "what was written is removed");
    }
    assert_eq!(client.produce("", "still here").await.status, 202);
    assert!(!client.get("/readyz").await.body.contains("degraded"));

    let segment = fs::File::options().write(true).open(dir.path().join("linked").join(log)).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&segment, b"damage", 5000).unwrap();
    let (from, to) = (dir.path().join("linked"), dir.path().join("restored"));
    let restored = said(&narad(&broker, &["restore", text(&from), "--data-dir", text(&to)]).await, 1);
    assert!(restored.contains("00000000000000000000.log is damaged in the backup"), "{restored}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_killed_during_a_backup_leaves_an_incomplete_one_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let Some(disk) = SmallDisk::mount(200) else { return };
    let mut broker = Broker::start(&data).await;
    broker.create_topic("orders").await;
    fill(&broker.client("orders")).await;
    let _slow = can_trace().then(|| Attached::to(&broker, &["pwrite64:delay_enter=20000"], &[]));
    let begun = broker.client("orders").http.post(format!("{}/v1/backups", broker.url()));
    let begun = begun.body(serde_json::json!({ "to": disk.data() }).to_string()).send().await.unwrap();
    assert_eq!(begun.status(), 202);
    let part = disk.data().join("data/topics/orders/p00000");
    until(|| part.exists()).await;
    broker.kill();

    assert!(!disk.data().join("backup.json").exists());
    let restore = test_support::clean_env::narad()
        .args(["restore", text(&disk.data()), "--data-dir", text(&dir.path().join("restored"))])
        .output()
        .unwrap();
    assert!(said(&restore, 1).contains("incomplete"));
    let names = |dir: &Path| -> Vec<PathBuf> {
        let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        // It is written twice a second, so it may not be there yet.
        names.retain(|name| name.file_stem().is_none_or(|stem| stem != "reached"));
        names.sort();
        names
    };
    let own = ["LOCK", "ingress", "journal", "journal.marks", "meta", "topics"];
    assert_eq!(names(&data), own.map(|name| data.join(name)));
    let broker = Broker::start(&data).await;
    said(&narad(&broker, &["backup", text(&dir.path().join("again"))]).await, 0);
}

/// Accepted messages can be in the journal alone. A topic that is restored alone must have them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_topic_comes_back_with_its_messages_groups_and_settings() {
    let dir = tempfile::tempdir().unwrap();
    let (data, backup) = (dir.path().join("data"), dir.path().join("backup"));
    let broker = Broker::start(&data).await;
    broker.create_topic("other").await;
    let add =
        ["topic", "add", "orders", "--partitions", "5", "--visibility-timeout", "7s", "--codec", "zstd"];
    said(&narad(&broker, &add).await, 0);
    let (client, other) = (broker.client("orders"), broker.client("other"));
    for n in 0..5 {
        assert_eq!(client.produce("?partition=1", &format!("m{n}")).await.status, 202);
        assert_eq!(other.produce("", &format!("other{n}")).await.status, 202);
    }
    for query in ["?wait=5s", "?wait=5s&group=billing&start=earliest", "?wait=5s&group=billing"] {
        let message: Value = serde_json::from_str(&client.consume(query).await.body).unwrap();
        let group = if query.contains("billing") { "&group=billing" } else { "" };
        let handle = message["receipt_handle"].as_str().unwrap();
        let ack = client.topic_url(&format!("/ack?receipt_handle={handle}{group}"));
        assert_eq!(client.http.post(ack).send().await.unwrap().status(), 204);
    }
    // After a restart, the positions are certainly on disk.
    assert!(broker.terminate().await.success());
    let broker = Broker::start(&data).await;
    let (client, other) = (broker.client("orders"), broker.client("other"));
    assert_eq!(client.produce("?partition=1", "on its way").await.status, 202);
    said(&narad(&broker, &["backup", text(&backup)]).await, 0);
    assert_eq!(client.delete().await.status, 204);

    // A broker that was killed in a restore has left this. Its next start would remove the topic's directory with it.
    fs::create_dir(data.join("topics/~restoring-~orders")).unwrap();

    let restore = ["restore", text(&backup), "--topic", "orders", "--data-dir", text(&data)];
    let done = said(&narad(&broker, &restore).await, 0);
    assert!(
        done.contains("adopted orders: 5 partitions, retention forever, visibility timeout 7s"),
        "{done}"
    );
    let found: Vec<_> = client.replay(1, 0).await.into_iter().map(|(_, payload)| payload.unwrap()).collect();
    assert_eq!(found, ["m0", "m1", "m2", "m3", "m4", "on its way"]);
    assert_eq!(client.drain().await, found[1..]);
    let next: Value = serde_json::from_str(&client.consume("?wait=5s&group=billing").await.body).unwrap();
    assert_eq!(next["payload"], "m2", "the group keeps its position");
    assert!(client.get("/v1/topics/orders").await.body.contains("\"codec\":\"zstd\""));
    let left: Vec<_> =
        fs::read_dir(data.join("topics")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert!(left.iter().all(|name| !name.to_string_lossy().contains("restoring")), "{left:?}");

    // A copy beside it.
    let again = said(&narad(&broker, &restore).await, 1);
    assert!(again.contains("the topic exists"), "{again}");
    let copy = [&restore[..], &["--as", "copy"]].concat();
    said(&narad(&broker, &copy).await, 0);
    assert_eq!(broker.client("copy").replay(1, 0).await.len(), 6);
    assert_eq!(payloads(&other).await.len(), 5);

    // A topic that has the name already gets none of the old messages.
    broker.create_topic("taken").await;
    let taken = [&restore[..], &["--as", "taken"]].concat();
    assert!(said(&narad(&broker, &taken).await, 1).contains("the topic exists"));
    assert!(!data.join("topics/taken/p00001").exists());
    let client = broker.client("taken");
    assert_eq!(client.produce("?partition=1", "new").await.status, 202);
    client.settled().await;
    assert_eq!(client.replay(1, 0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_broker_restores_a_topic_itself() {
    let dir = tempfile::tempdir().unwrap();
    let (data, backup) = (dir.path().join("data"), dir.path().join("backup"));
    let broker = Broker::start(&data).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");
    assert_eq!(client.produce("", "first").await.status, 202);
    said(&narad(&broker, &["backup", text(&backup)]).await, 0);
    let restore = ["restore", text(&backup), "--topic", "orders"];
    assert!(said(&narad(&broker, &restore).await, 1).contains("topic orders exists already"));
    assert_eq!(client.delete().await.status, 204);

    let done = said(&narad(&broker, &restore).await, 0);
    let missing = said(&narad(&broker, &["restore", text(&backup), "--topic", "other"]).await, 1);

    assert!(done.contains("restored topic orders"), "{done}");
    assert!(missing.contains("the backup has no topic other"), "{missing}");
    assert_eq!(payloads(&client).await, ["first"]);
    let left = fs::read_dir(data.join("topics")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(Vec::from_iter(left), ["orders"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_one_topic_runs_alone_names_a_missing_topic_and_leaves_no_lock_file() {
    let dir = tempfile::tempdir().unwrap();
    let (backup, restored) = (dir.path().join("backup"), dir.path().join("restored"));
    let broker = Broker::start(&dir.path().join("data")).await;
    broker.create_topic("orders").await;
    said(&narad(&broker, &["backup", text(&backup)]).await, 0);
    let restore = ["restore", text(&backup), "--data-dir", text(&restored)];
    said(&narad(&broker, &restore).await, 0);

    let copy = narad(&broker, &[&restore[..], &["--topic", "orders", "--as", "copy"]].concat()).await;
    let missing = narad(&broker, &[&restore[..], &["--topic", "other"]].concat()).await;

    fs::write(restored.join("BUCKET"), "a note").unwrap();
    let stopped = narad(&broker, &[&restore[..], &["--topic", "orders", "--as", "lost"]].concat()).await;
    assert!(said(&stopped, 1).contains("start its broker first") && !restored.join("topics/lost").exists());

    let other_restore = fs::File::open(restored.join("topics")).unwrap();
    other_restore.lock().unwrap();
    let second = narad(&broker, &[&restore[..], &["--topic", "orders", "--as", "second"]].concat()).await;

    assert!(said(&second, 1).contains("another restore is running"));
    assert!(said(&copy, 0).contains("no broker uses"));
    assert!(said(&missing, 1).contains("the backup has no topic other"));
    // If root had created it, the broker's user could not open it.
    assert!(!restored.join("LOCK").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_topic_shows_all_its_messages_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let (data, backup) = (dir.path().join("data"), dir.path().join("backup"));
    let broker = Broker::start(&data).await;
    said(&narad(&broker, &["topic", "add", "orders", "--partitions", "40"]).await, 0);
    let client = broker.client("orders");
    for partition in 0..40 {
        assert_eq!(client.produce(&format!("?partition={partition}"), "x").await.status, 202);
    }
    said(&narad(&broker, &["backup", text(&backup)]).await, 0);

    let restore = ["restore", text(&backup), "--data-dir", text(&data), "--topic", "orders", "--as", "copy"];
    said(&narad(&broker, &restore).await, 0);

    let copy = client.get("/v1/topics/copy").await.body;
    assert_eq!(copy.matches("\"high_watermark\":1,").count(), 40, "{copy}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_topic_keeps_its_owner_but_not_a_later_user_of_that_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = test_support::clean_env::narad();
    command.args(["serve", "--addr", "127.0.0.1:0", "--data-dir"]).arg(dir.path().join("data"));
    command.env("NARAD_ADMIN_PASSWORD", "secret");
    let broker = Broker::start_with(command).await;
    let run = |user: &str, words: &str| {
        let mut command = test_support::clean_env::narad();
        command.envs([("NARAD_USER", user), ("NARAD_PASS", "secret"), ("NARAD_NEW_PASSWORD", "secret")]);
        command.args(["--server", &broker.url(), "--json"]).args(words.split(' '));
        said(&command.current_dir(&dir).output().unwrap(), 0)
    };
    run("admin", "user add ann --grant create:*");
    run("ann", "topic add orders");
    run("admin", &format!("backup {}/backup", text(dir.path())));

    let first = run("admin", "restore backup --data-dir data --topic orders --as first");
    run("admin", "user rm ann");
    run("admin", "user add ann");
    let second = run("admin", "restore backup --data-dir data --topic orders --as second");

    assert!(first.contains(r#""owner":"ann""#), "{first}");
    assert!(second.contains(r#""owner":"admin""#), "{second}");
}

/// A btrfs in a file. It is unmounted when dropped.
struct Btrfs(tempfile::TempDir);

impl Btrfs {
    fn mount() -> Option<Self> {
        if !test_support::clean_env::is_installed("mkfs.btrfs") {
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("image");
        fs::File::create(&image).unwrap().set_len(400 << 20).unwrap();
        fs::create_dir(dir.path().join("disk")).unwrap();
        let run = |program: &str, arguments: &[&str]| {
            let ran = test_support::clean_env::command(program).args(arguments).output();
            ran.is_ok_and(|output| output.status.success())
        };
        let works = run("mkfs.btrfs", &["-q", text(&image)])
            && run("mount", &["-o", "loop", text(&image), text(&dir.path().join("disk"))]);
        if !works {
            test_support::clean_env::report_skip("snapshots of btrfs, which cannot be mounted");
        }
        works.then_some(Self(dir))
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("disk")
    }
}

impl Drop for Btrfs {
    fn drop(&mut self) {
        _ = test_support::clean_env::command("umount").arg("-l").arg(self.path()).status();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_btrfs_has_every_message_that_was_accepted_before() {
    let Some(disk) = Btrfs::mount() else { return };
    let broker = Broker::start(&disk.path().join("data")).await;
    broker.create_topic("orders").await;
    let (client, accepted) = (broker.client("orders"), Accepted::default());
    let tasks = load(&client, &accepted);
    until_accepted(&accepted, 300).await;

    let before = accepted.lock().clone();
    let (from, to) = (disk.path(), disk.path().join("snapshot"));
    let mut snapshot = test_support::clean_env::command("btrfs");
    snapshot.args(["subvolume", "snapshot", text(&from), text(&to)]);
    said(&tokio::task::spawn_blocking(move || snapshot.output().unwrap()).await.unwrap(), 0);
    tasks.iter().for_each(JoinHandle::abort);

    drop(broker);
    let broker = Broker::start(&to.join("data")).await;
    let found = payloads(&broker.client("orders")).await;
    assert!(before.iter().all(|payload| found.contains(payload)));
}

/// With a bucket, some files are not on the local disk. The backup has them nevertheless.
#[cfg(feature = "bucket")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_broker_with_a_bucket_goes_to_an_object_store_and_back() {
    let Some(store) = Store::start().await else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(&dir.path().join("data"));
    store.give_to(&mut command).args(["--bucket", &store.url("broker")]);
    let broker = Broker::start_with(command).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");
    fill(&client).await;
    let accepted = Accepted::default();
    let tasks = load(&client, &accepted);
    until_accepted(&accepted, 20).await;

    let before = accepted.lock().clone();
    said(&narad(&broker, &["backup", &store.url("backups/one")]).await, 0);
    tasks.iter().for_each(JoinHandle::abort);
    let again = said(&narad(&broker, &["backup", &store.url("backups/one")]).await, 1);
    assert!(again.contains("it has files"), "{again}");

    drop(broker);
    let restored = dir.path().join("restored");
    let mut restore = test_support::clean_env::narad();
    restore.args(["restore", &store.url("backups/one"), "--data-dir", text(&restored)]);
    said(&store.give_to(&mut restore).output().unwrap(), 0);
    let broker = Broker::start(&restored).await;
    let found = payloads(&broker.client("orders")).await;
    for payload in &before {
        let copies = found.iter().filter(|found| *found == payload).count();
        assert_eq!(copies, 1, "{payload}");
    }
}
