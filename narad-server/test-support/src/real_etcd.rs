//! A real etcd on loopback, and its administration.

use std::{
    fs::{self, File},
    net::TcpListener,
    process::Child,
    sync::{
        LazyLock,
        atomic::{AtomicU16, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::clean_env;

/// The user that [`RealEtcd::add_users`] adds, and its password.
pub const USER: &str = "node";
pub const PASSWORD: &str = "open, s@same";

/// One server. Killed when dropped.
pub struct RealEtcd {
    pub url: String,
    /// Answers `/health` without TLS.
    health_url: String,
    flags: Vec<String>,
    child: Option<Child>,
    dir: tempfile::TempDir,
}

/// Returns a free port that stays free during a restart: the system gives other sockets higher ones, and no other test of
/// this process gets it.
pub fn lasting_port() -> u16 {
    static NEXT: LazyLock<AtomicU16> = LazyLock::new(|| AtomicU16::new(rand::random_range(10_000..19_000)));
    let mut ports = std::iter::repeat_with(|| NEXT.fetch_add(1, Relaxed));
    ports.find(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok()).unwrap()
}

impl RealEtcd {
    /// Starts an empty server. Returns `None` with a notice if etcd is not installed.
    pub async fn start(flags: &[&str]) -> Option<Self> {
        if !clean_env::is_installed("etcd") {
            return None;
        }
        let scheme = if flags.contains(&"--client-cert-auth") { "https" } else { "http" };
        let flags: Vec<_> = flags.iter().map(|&flag| flag.to_owned()).collect();
        // Another process can choose the same port.
        for _ in 0..5 {
            let mut etcd = Self {
                url: format!("{scheme}://127.0.0.1:{}", lasting_port()),
                health_url: format!("http://127.0.0.1:{}", lasting_port()),
                flags: flags.clone(),
                child: None,
                dir: tempfile::tempdir().unwrap(),
            };
            match etcd.run().await {
                Ok(()) => return Some(etcd),
                Err(log) => assert!(log.contains("address already in use"), "{log}"),
            }
        }
        panic!("etcd finds no free port");
    }

    /// Kills the server, and starts it again.
    pub async fn restart(&mut self) {
        self.kill();
        self.run().await.unwrap();
    }

    /// Like [`restart`](Self::restart), but the server loses its data.
    pub async fn wipe(&mut self) {
        self.kill();
        fs::remove_dir_all(self.dir.path().join("data")).unwrap();
        self.run().await.unwrap();
    }

    /// Starts the process, and waits until it works. Returns its log if it ends.
    async fn run(&mut self) -> Result<(), String> {
        let log = self.dir.path().join("log");
        let mut command = clean_env::command("etcd");
        command.args(["--listen-client-urls", &self.url, "--advertise-client-urls", &self.url]);
        command.args(["--listen-metrics-urls", &self.health_url, "--listen-peer-urls", "http://127.0.0.1:0"]);
        command.args([
            "--data-dir=data",
            "--bcrypt-cost=4",
            "--heartbeat-interval=20",
            "--election-timeout=200",
        ]);
        command.args(&self.flags).current_dir(self.dir.path()).stderr(File::create(&log).unwrap());
        let child = self.child.insert(command.spawn().unwrap());
        let begun = Instant::now();
        loop {
            let health = clean_env::client().get(format!("{}/health", self.health_url)).send().await;
            let said = fs::read_to_string(&log).unwrap();
            if child.try_wait().unwrap().is_some() {
                return Err(said);
            }
            if health.is_ok_and(|answer| answer.status() == 200)
                && said.contains("ready to serve client requests")
            {
                return Ok(());
            }
            assert!(begun.elapsed() < Duration::from_secs(60), "etcd does not start: {said}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            _ = child.kill();
            _ = child.wait();
        }
    }

    /// Adds root, and [`USER`] with the rights that the manual names.
    pub async fn add_users(&self) {
        for (name, password) in [("root", "root"), (USER, PASSWORD)] {
            self.order("auth/role/add", json!({"name": name})).await;
            self.order("auth/user/add", json!({"name": name, "password": password, "options": {}})).await;
            self.order("auth/user/grant", json!({"user": name, "role": name})).await;
        }
        self.grant("READWRITE").await;
    }

    /// Sets the right of [`USER`] to the keys of the cluster `narad`.
    pub async fn grant(&self, right: &str) {
        let [key, end] = ["/narad/", "/narad0"].map(|key| BASE64_STANDARD.encode(key));
        let permission = json!({"permType": right, "key": key, "range_end": end});
        self.order("auth/role/grant", json!({"name": USER, "perm": permission})).await;
    }

    /// Sends a request of etcd's JSON API as root, and expects a success.
    pub async fn order(&self, path: &str, body: Value) {
        let begun = Instant::now();
        let post = |path: &str| clean_env::client().post(format!("{}/v3/{path}", self.url));
        loop {
            let login = post("auth/authenticate").json(&json!({"name": "root", "password": "root"}));
            let login: Value = login.send().await.unwrap().json().await.unwrap();
            let mut request = post(path).json(&body);
            if let Some(token) = login["token"].as_str() {
                request = request.header("authorization", token);
            }
            let answer = request.send().await.unwrap();
            if answer.status() == 200 {
                return;
            }
            // A token may be short-lived, and the JSON API may start late.
            let text = answer.text().await.unwrap();
            assert!(begun.elapsed() < Duration::from_secs(60), "{path}: {text}");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for RealEtcd {
    fn drop(&mut self) {
        self.kill();
    }
}
