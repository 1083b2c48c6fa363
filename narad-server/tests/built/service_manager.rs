//! The built binary under a service manager such as systemd: what it reports, and when it stops notifying the watchdog.

use std::{
    env,
    io::{ErrorKind, Write},
    net::TcpStream,
    os::unix::net::UnixDatagram,
    path::Path,
    process::Command,
    time::Duration,
};

use axum::{Router, routing::get};
use narad_server::{config::Overrides, serve::Builder};
use test_support::real_broker::{Attached, Broker, JOURNAL, can_trace, file_in, serve};

/// Set in a process that runs a broker with a route that blocks.
const BLOCKABLE: &str = "BLOCKABLE_BROKER_IN";
/// How often the watchdog must hear from the broker.
const WATCHDOG: Duration = Duration::from_millis(300);

/// The service manager's end of the socket.
struct Manager(UnixDatagram);

impl Manager {
    /// Listens in `dir`, and tells `command` about it.
    fn of(command: &mut Command, dir: &Path) -> Self {
        let path = dir.join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        command.env("NOTIFY_SOCKET", path);
        Self(socket)
    }

    fn with_watchdog(command: &mut Command, dir: &Path) -> Self {
        command.env("WATCHDOG_USEC", WATCHDOG.as_micros().to_string());
        Self::of(command, dir)
    }

    /// Returns the next report, or `None` if there is none within the time limit.
    fn next(&self) -> Option<String> {
        let mut buffer = [0; 1024];
        match self.0.recv(&mut buffer) {
            Ok(len) => Some(String::from_utf8(buffer[..len].to_vec()).unwrap()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            // With a timeout, the call is not restarted after a signal, such as that of a child of another test.
            Err(error) if error.kind() == ErrorKind::Interrupted => self.next(),
            Err(error) => panic!("{error}"),
        }
    }

    /// Waits for a report with this line.
    fn hears(&self, line: &str) -> String {
        loop {
            let report = self.next().unwrap_or_else(|| panic!("{line} was not reported"));
            if report.lines().any(|one| one == line) {
                return report;
            }
        }
    }

    /// Takes the reports that are there already.
    fn forget(&self) {
        self.0.set_nonblocking(true).unwrap();
        while self.next().is_some() {}
        self.0.set_nonblocking(false).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manager_hears_of_the_start_and_of_the_stop() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(&dir.path().join("data"));
    let manager = Manager::of(&mut command, dir.path());
    let broker = Broker::spawn(command).unwrap();

    manager.hears("READY=1");
    // An unfinished request keeps the process alive until its report has arrived.
    let mut request = TcpStream::connect(broker.url().replace("http://", "")).unwrap();
    request.write_all(b"POST /v1/topics HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n").unwrap();
    broker.ready().await;
    let ended = tokio::spawn(broker.terminate());
    let stop = manager.hears("STOPPING=1");
    drop(request);

    assert!(ended.await.unwrap().success());
    // `http.shutdown_grace` is 10 s.
    assert!(stop.contains("EXTEND_TIMEOUT_USEC=20000000"), "{stop}");
}

#[cfg(feature = "bucket")]
#[tokio::test(flavor = "multi_thread")]
async fn for_the_manager_a_standby_has_started() {
    let Some(store) = test_support::real_broker::Store::start().await else { return };
    let dir = tempfile::tempdir().unwrap();
    let active = crate::bucket::start(&store, &dir.path().join("active"), &store.url("managed")).await;
    let mut command = serve(&dir.path().join("standby"));
    store.give_to(&mut command).args(["--bucket", &store.url("managed"), "--standby"]);
    let manager = Manager::of(&mut command, dir.path());

    let mut standby = command.spawn().unwrap();
    let report = manager.hears("READY=1");

    for signal in ["-HUP", "-TERM"] {
        Command::new("kill").args([signal, &standby.id().to_string()]).status().unwrap();
    }
    assert!(standby.wait().unwrap().success(), "SIGHUP does not kill a standby");
    assert!(report.contains("STATUS=standby"), "{report}");
    assert!(active.terminate().await.success());
}

#[cfg(feature = "cluster")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manager_hears_why_a_node_waits() {
    use test_support::simulated_s3::{SimulatedS3, URL};

    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    // Bound, so that no other server gets the port. It does not listen.
    let etcd = tokio::net::TcpSocket::new_v4().unwrap();
    etcd.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let mut command = serve(&dir.path().join("data"));
    store.give_to(&mut command).args(["--bucket", URL, "--advertise", "http://127.0.0.1:7942"]);
    command.arg("--etcd").arg(format!("http://{}", etcd.local_addr().unwrap()));
    command.env("NARAD_CLUSTER_ADDR", "127.0.0.1:0").env("NARAD_CLUSTER_SECRET", "x".repeat(32));
    let manager = Manager::of(&mut command, dir.path());

    let mut node = command.spawn().unwrap();
    let report = manager.next();

    node.kill().unwrap();
    node.wait().unwrap();
    let report = report.unwrap();
    assert!(
        report.contains("READY=1") && report.contains("STATUS=waiting for the cluster: etcd: "),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watchdog_hears_of_a_broker_whose_disk_hangs() {
    if !can_trace() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(&dir.path().join("data"));
    let manager = Manager::with_watchdog(&mut command, dir.path());
    let broker = Broker::start_with(command).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    for partition in 0..3 {
        assert_eq!(client.produce(&format!("?partition={partition}"), "quick").await.status, 202);
    }
    let journal = file_in(&dir.path().join("data"), JOURNAL);
    let attached = Attached::to(&broker, &["fdatasync:delay_enter=8s:when=1"], &[journal]);
    let producer = client.clone();
    let produced = tokio::spawn(async move { producer.produce("?partition=0", "slow").await });
    while !client.get("/readyz").await.body.contains("a commit has waited") {
        assert!(!produced.is_finished(), "the disk does not hang");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    manager.forget();
    manager.hears("WATCHDOG=1");

    assert!(!produced.is_finished(), "the disk still hangs");
    assert_eq!(produced.await.unwrap().status, 202);
    drop(attached);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watchdog_hears_nothing_of_a_broker_whose_threads_are_stuck() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = test_support::clean_env::command(env::current_exe().unwrap());
    command.args(["--exact", "service_manager::a_broker_that_can_be_blocked", "--nocapture"]);
    command.env(BLOCKABLE, dir.path().join("data"));
    let manager = Manager::with_watchdog(&mut command, dir.path());
    let broker = Broker::spawn(command).unwrap();
    manager.hears("READY=1");
    manager.hears("WATCHDOG=1");
    manager.0.set_read_timeout(Some(WATCHDOG * 4)).unwrap();

    let url = format!("{}/block", broker.url());
    tokio::spawn(async move { test_support::clean_env::client().get(url).send().await });

    let is_silent = (0..100).any(|_| manager.next().is_none());
    assert!(is_silent, "the watchdog still hears of the broker");
}

/// Not a test of its own: the process in which the test above blocks every thread.
#[test]
fn a_broker_that_can_be_blocked() {
    let Some(data_dir) = env::var_os(BLOCKABLE) else { return };
    let builder = Builder::new().unwrap().routes(|_| Router::new().route("/block", get(block)));
    let addr = Some("127.0.0.1:0".to_owned());
    let overrides = Overrides { dev: true, addr, data_dir: Some(data_dir.into()), ..Overrides::default() };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.unwrap().block_on(builder.run(overrides)).unwrap();
}

async fn block() -> String {
    loop {
        std::thread::park();
    }
}
