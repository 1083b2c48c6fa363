//! Starts a real object store for tests, if its program is installed: SeaweedFS, or what `NARAD_STORE` names. Each listens
//! on loopback, with static credentials, and without telemetry or update checks.

use std::{
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// The only user of SeaweedFS.
const USER: &str = r#"{"identities":[{"name":"test","credentials":[{"accessKey":"test","secretKey":"not-a-secret"}],
    "actions":["Admin","Read","Write","List","Tagging"]}]}"#;
/// The key of the account `test` in Azurite, and a signature made with it that allows to create containers.
const AZURE_KEY: &str = "c2VjcmV0";
const AZURE_SIGNATURE: &str = "sv=2019-12-12&ss=b&srt=c&sp=c&se=2999-01-01T00:00:00Z&sig=le5Ycx3UUIulgm1tW6YIitECLqiEJulP%2BnWecdt1mbk%3D";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    SeaweedFs,
    Minio,
    Azurite,
}

/// A running store with the bucket `test`. Killed when dropped.
pub struct Store {
    kind: Kind,
    dir: tempfile::TempDir,
    /// The last one is that of the API. SeaweedFS also has a master, volumes and a filer, and the ports 10,000 above.
    ports: [u16; 4],
    child: Child,
}

impl Store {
    /// Starts a store, or says that there is none and returns `None`. A store that `NARAD_STORE` names must be there.
    pub async fn start() -> Option<Self> {
        let named = std::env::var("NARAD_STORE").ok();
        let kind = match named.as_deref() {
            None | Some("seaweedfs") => Kind::SeaweedFs,
            Some("minio") => Kind::Minio,
            Some("azurite") => Kind::Azurite,
            Some(other) => panic!("NARAD_STORE is {other}, and not seaweedfs, minio or azurite"),
        };
        let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports());
        let child = match serve(kind, dir.path(), ports) {
            Err(_) if named.is_none() => {
                crate::clean_env::report_missing("`weed` of SeaweedFS");
                return None;
            }
            started => started.unwrap(),
        };
        let store = Self { kind, dir, ports, child };
        store.answers().await;
        Some(store)
    }

    /// Returns the URL of a folder in the bucket.
    pub fn url(&self, prefix: &str) -> String {
        format!("{}://test/{prefix}", if self.kind == Kind::Azurite { "az" } else { "s3" })
    }

    /// Returns true if the store still has all that it has acknowledged after [`kill`](Self::kill). Azurite saves its
    /// list of objects only every five seconds.
    pub fn survives_a_kill(&self) -> bool {
        if self.kind == Kind::Azurite {
            crate::clean_env::report_skip("killing Azurite, which loses objects then");
        }
        self.kind != Kind::Azurite
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[3])
    }

    /// Makes a command use the store.
    pub fn give_to<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("AWS_ACCESS_KEY_ID", "test")
            .env("AWS_SECRET_ACCESS_KEY", "not-a-secret")
            .env("AWS_REGION", "us-east-1")
            .env("AWS_ENDPOINT_URL", self.endpoint())
            .env("AZURE_STORAGE_USE_EMULATOR", "true")
            .env("AZURE_STORAGE_ACCOUNT_NAME", "test")
            .env("AZURE_STORAGE_ACCOUNT_KEY", AZURE_KEY)
            .env("AZURITE_BLOB_STORAGE_URL", self.endpoint())
    }

    /// Kills the store with `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Starts the store again after a kill.
    pub async fn restart(&mut self) {
        self.child = serve(self.kind, self.dir.path(), self.ports).unwrap();
        self.answers().await;
    }

    /// Waits until a bucket can be used.
    async fn answers(&self) {
        let begun = Instant::now();
        loop {
            if self.kind == Kind::Azurite {
                let container = format!("{}/test/test?restype=container&{AZURE_SIGNATURE}", self.endpoint());
                _ = crate::clean_env::client().put(container).header("content-length", 0).send().await;
            }
            let mut check = crate::clean_env::narad();
            check.args(["bucket", "check", &self.url("check")]).stdout(Stdio::null()).stderr(Stdio::null());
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

impl Drop for Store {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// Finds ports that are free, and free 10,000 above too. Linux gives neither to a client while the store is down.
fn free_ports() -> [u16; 4] {
    let mut held = Vec::new();
    while held.len() < 4 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port() % 10_000 + 12_000;
        let pair = (TcpListener::bind(("127.0.0.1", port)), TcpListener::bind(("127.0.0.1", port + 10_000)));
        if let (Ok(one), Ok(other)) = pair {
            held.push((port, one, other));
        }
    }
    [0, 1, 2, 3].map(|index| held[index].0)
}

fn serve(kind: Kind, dir: &Path, ports: [u16; 4]) -> std::io::Result<Child> {
    let mut command = match kind {
        Kind::SeaweedFs => seaweed_fs(dir, ports),
        Kind::Minio => minio(dir, ports[3]),
        Kind::Azurite => azurite(ports[3]),
    };
    let log = std::fs::File::create(dir.join("log"))?;
    command.current_dir(dir).stdout(log.try_clone()?).stderr(log).spawn()
}

fn minio(dir: &Path, port: u16) -> Command {
    std::fs::create_dir_all(dir.join("data/test")).unwrap();
    let mut command = crate::clean_env::command("minio");
    command.env("HOME", dir).env("MINIO_ROOT_USER", "test").env("MINIO_ROOT_PASSWORD", "not-a-secret");
    command.env("MINIO_UPDATE", "off").env("MINIO_CALLHOME_ENABLE", "off").env("MINIO_BROWSER", "off");
    command.args(["server", "data", "--quiet", "--address", &format!("127.0.0.1:{port}")]);
    command
}

fn azurite(port: u16) -> Command {
    let mut command = crate::clean_env::command("azurite-blob");
    command.env("AZURITE_ACCOUNTS", format!("test:{AZURE_KEY}"));
    command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()]);
    command.args(["--disableTelemetry", "--skipApiVersionCheck", "--silent"]);
    command
}

fn seaweed_fs(dir: &Path, [master, volume, filer, s3]: [u16; 4]) -> Command {
    std::fs::write(dir.join("s3.json"), USER).unwrap();
    let mut command = crate::clean_env::command("weed");
    // Otherwise each bucket takes seven volumes.
    command.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1");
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
    command
}
