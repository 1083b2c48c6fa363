//! In `narad` itself, a serving thread commits a lone message.

use std::{fs, path::Path, time::Duration};

use test_support::real_broker::{Broker, serve};

const PAYLOAD_BYTES: usize = 60_000;

/// Returns how many bytes the threads of tokio have written.
fn written_by_tokio(broker: &Broker) -> usize {
    let written = |thread: fs::DirEntry| {
        let read = |file| fs::read_to_string(thread.path().join(file)).ok();
        read("comm").filter(|name| name.starts_with("tokio"))?;
        read("io")?.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse::<usize>().ok()
    };
    fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten().filter_map(written).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_thread_writes_a_lone_message_unless_it_is_the_only_one() {
    if !Path::new("/proc/self/io").exists() {
        return test_support::clean_env::report_skip(
            "the writes of threads, which this system does not count",
        );
    }
    for threads in [1, 2] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = serve(dir.path());
        command.env("TOKIO_WORKER_THREADS", threads.to_string());
        let broker = Broker::start_with(command).await;
        broker.create_topic("t").await;
        let (client, payload) = (broker.client("t"), "x".repeat(PAYLOAD_BYTES));
        assert_eq!(client.produce("?partition=0", "opens the partition").await.status, 202);
        tokio::time::sleep(Duration::from_millis(200)).await;
        let before = written_by_tokio(&broker);

        assert_eq!(client.produce("?partition=0", &payload).await.status, 202);

        assert_eq!(written_by_tokio(&broker) >= before + PAYLOAD_BYTES, threads > 1);
        assert!(broker.terminate().await.success());
    }
}
