//! A broker that cannot write its log still accepts and keeps messages.

use std::{
    fs::OpenOptions,
    io::Write,
    net::TcpListener,
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use test_support::clean_env;

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

impl Killed {
    /// Waits for the exit, and returns its status.
    async fn ended(&mut self) -> Option<i32> {
        for _ in 0..3000 {
            if let Some(status) = self.0.try_wait().unwrap() {
                return status.code();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("the broker does not end");
    }

    async fn terminate(mut self) -> Option<i32> {
        assert!(Command::new("kill").arg(self.0.id().to_string()).status().unwrap().success());
        self.ended().await
    }
}

fn serve(addr: &str, dir: &Path, log: impl Into<Stdio>) -> Killed {
    let mut command = clean_env::narad();
    command.args(["serve", "--dev", "--addr", addr, "--data-dir"]).arg(dir);
    Killed(command.stderr(log).spawn().unwrap())
}

fn client() -> reqwest::Client {
    clean_env::client_builder().timeout(Duration::from_secs(30)).build().unwrap()
}

/// Starts a broker, and makes it write some lines to `log`. Returns it with its URL.
async fn start_and_work(dir: &Path, log: impl Into<Stdio>) -> (Killed, String) {
    // The port was free a moment ago. The test could not read a port that the broker picks itself.
    let addr = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let mut broker = serve(&addr, dir, log);
    let (client, url) = (client(), format!("http://{addr}"));
    let mut ready = false;
    for _ in 0..1500 {
        assert_eq!(broker.0.try_wait().unwrap(), None, "it ended");
        ready = client.get(format!("{url}/readyz")).send().await.is_ok_and(|answer| answer.status() == 200);
        if ready {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(ready);
    // Each of these writes a line to the log.
    for _ in 0..2 {
        let created = client.post(format!("{url}/v1/topics")).body(r#"{"name":"t"}"#).send().await.unwrap();
        assert_eq!(created.status(), 201);
        let deleted = client.delete(format!("{url}/v1/topics/t")).send().await.unwrap();
        assert_eq!(deleted.status(), 204);
    }
    (broker, url)
}

/// Returns a socket that takes no more bytes, like that of a journal that hangs, and its other end.
fn stopped_reader() -> (OwnedFd, UnixStream) {
    let (mut log, reader) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(b"\n").is_ok() {}
    log.set_nonblocking(false).unwrap();
    (log.into(), reader)
}

#[tokio::test]
async fn a_log_on_a_full_disk_neither_stops_the_start_nor_the_work_and_its_lines_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let full = OpenOptions::new().write(true).open("/dev/full").unwrap();

    let (broker, url) = start_and_work(dir.path(), full).await;

    let metrics = client().get(format!("{url}/metrics")).send().await.unwrap().text().await.unwrap();
    assert!(metrics.contains(r#"narad_errors_total{component="telemetry",kind="lines_dropped"}"#));
    assert_eq!(broker.terminate().await, Some(0));
}

#[tokio::test]
async fn a_reader_that_has_stopped_holds_up_neither_the_start_nor_the_work_nor_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _reader) = stopped_reader();

    let (broker, _) = start_and_work(dir.path(), log).await;

    assert_eq!(broker.terminate().await, Some(0));
}

#[tokio::test]
async fn a_start_that_fails_ends_although_the_reader_has_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let (log, _reader) = stopped_reader();

    let mut broker = serve(&taken.local_addr().unwrap().to_string(), dir.path(), log);

    assert_eq!(broker.ended().await, Some(1));
}

#[tokio::test]
async fn a_sound_reader_gets_every_line_up_to_the_last() {
    let dir = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let (broker, _) = start_and_work(dir.path(), log.reopen().unwrap()).await;

    assert_eq!(broker.terminate().await, Some(0));

    let said = std::fs::read_to_string(&log).unwrap();
    assert_eq!(said.matches("audit action=").count(), 4, "{said}");
    assert!(said.contains("listening on http://") && said.contains(": ended\n"), "{said}");
}
