//! Starts a real object store for tests: SeaweedFS, if the program `weed` is installed.

use std::{
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// The only user of the store.
const USER: &str = r#"{"identities":[{"name":"test","credentials":[{"accessKey":"test","secretKey":"secret"}],
    "actions":["Admin","Read","Write","List","Tagging"]}]}"#;

/// A running store. Killed when dropped.
pub struct Weed {
    dir: tempfile::TempDir,
    /// Of the master, volumes, filer and S3. Each also uses the port 10,000 above for gRPC.
    ports: [u16; 4],
    child: Child,
}

impl Weed {
    /// Starts a store, or says that there is none and returns `None`.
    pub async fn start() -> Option<Self> {
        if !crate::clean_env::command("weed")
            .arg("version")
            .stdout(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
        {
            eprintln!("skipped: there is no program `weed` (SeaweedFS)");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("s3.json"), USER).unwrap();
        let ports = free_ports();
        let child = serve(dir.path(), ports);
        let weed = Self { dir, ports, child };
        weed.answers().await;
        Some(weed)
    }

    /// Makes a command use the store.
    pub fn give_to<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("AWS_ACCESS_KEY_ID", "test")
            .env("AWS_SECRET_ACCESS_KEY", "secret")
            .env("AWS_REGION", "us-east-1")
            .env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.ports[3]))
    }

    /// Kills the store with `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Starts the store again after a kill.
    pub async fn restart(&mut self) {
        self.child = serve(self.dir.path(), self.ports);
        self.answers().await;
    }

    /// Waits until a bucket can be used.
    async fn answers(&self) {
        let begun = Instant::now();
        loop {
            let mut check = crate::clean_env::narad();
            check.args(["bucket", "check", "s3://test/check"]).stdout(Stdio::null()).stderr(Stdio::null());
            if self.give_to(&mut check).status().unwrap().success() {
                return;
            }
            let said = || std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            // After a kill, it needs 20 s on an idle machine.
            assert!(begun.elapsed() < Duration::from_secs(180), "the store does not answer:\n{}", said());
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

impl Drop for Weed {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// Finds ports that are free, and free 10,000 above too.
fn free_ports() -> [u16; 4] {
    let mut held = Vec::new();
    while held.len() < 4 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port() % 20_000 + 20_000;
        let pair = (TcpListener::bind(("127.0.0.1", port)), TcpListener::bind(("127.0.0.1", port + 10_000)));
        if let (Ok(one), Ok(other)) = pair {
            held.push((port, one, other));
        }
    }
    [0, 1, 2, 3].map(|index| held[index].0)
}

fn serve(dir: &Path, [master, volume, filer, s3]: [u16; 4]) -> Child {
    let mut command = crate::clean_env::command("weed");
    // Otherwise each bucket takes seven volumes.
    command.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1").current_dir(dir);
    command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.config=s3.json"]);
    command.args([
        "-master.telemetry=false",
        "-master.volumeSizeLimitMB=64",
        "-volume.max=100",
        // By default it takes no more writes when the disk has less than 1%.
        "-volume.minFreeSpace=10MiB",
        "-s3.port.iceberg=0",
    ]);
    command.args([format!("-master.port={master}"), format!("-volume.port={volume}")]);
    command.args([format!("-filer.port={filer}"), format!("-s3.port={s3}")]);
    let log = std::fs::File::create(dir.join("log")).unwrap();
    command.stdout(Stdio::null()).stderr(log).spawn().unwrap()
}
