//! A server process on loopback with a scratch directory, and what Linux reports about it.

use std::{
    fmt, fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use tempfile::TempDir;

use crate::{Result, connection::Connection, http::Http, protocol::Protocol, resp::Resp};

/// An fsync before each answer, and neither snapshots nor rewrites beside the load.
const REDIS_OPTIONS: [&str; 8] =
    ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"];
/// The unit of the times in `/proc/PID/stat`.
const TICK: Duration = Duration::from_millis(10);

/// A `narad` program, and the environment variables that only it gets.
pub struct Build {
    pub path: PathBuf,
    pub variables: Vec<(String, String)>,
}

#[derive(Clone, Copy)]
pub enum Program<'a> {
    Narad(&'a Build),
    Redis,
}

impl fmt::Display for Program<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Narad(Build { path, variables }) => {
                variables.iter().try_for_each(|(name, value)| write!(out, "{name}={value} "))?;
                path.display().fmt(out)
            }
            Self::Redis => out.write_str("redis-server"),
        }
    }
}

/// Dropping it kills the process and deletes its files.
pub struct Server {
    pub protocol: &'static dyn Protocol,
    pub program: PathBuf,
    pub address: SocketAddr,
    /// Where a broker listens for Kafka's protocol, if it does.
    pub kafka: Option<SocketAddr>,
    process: Child,
    scratch: TempDir,
}

impl Server {
    /// Starts the process with a new directory in `parent`.
    pub fn start(program: Program<'_>, parent: &Path, with_kafka: bool) -> Result<Self> {
        let scratch = tempfile::tempdir_in(parent)?;
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        // Both listeners live until the end of the statement, so the ports differ.
        let (address, second) = (listen()?.local_addr()?, listen()?.local_addr()?);
        let kafka = (with_kafka && matches!(program, Program::Narad(_))).then_some(second);
        let mut command;
        let (protocol, advice): (&'static dyn Protocol, _) = match program {
            Program::Narad(Build { path, variables }) => {
                command = Command::new(path);
                command.envs(variables.clone());
                command.args(["serve", "--dev", "--addr", &address.to_string(), "--data-dir"]);
                command.arg(scratch.path().join("data"));
                command.args(kafka.map(|address| format!("--kafka-addr={address}")));
                (&Http, "")
            }
            Program::Redis => {
                command = Command::new("redis-server");
                command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string()]);
                command.args(REDIS_OPTIONS).arg("--dir").arg(scratch.path());
                (&Resp, ". Install it, for example with `apt-get install redis-server`")
            }
        };
        let output = fs::File::create(scratch.path().join("output"))?;
        command.env("SYNC_COUNT", scratch.path().join("syncs"));
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let process = command.spawn().map_err(|error| format!("cannot start it: {error}{advice}"))?;
        Ok(Self { protocol, program: command.get_program().into(), address, kafka, process, scratch })
    }

    /// Returns a connection once the server is ready, or its output if it ends before.
    pub async fn ready(&mut self) -> Result<Connection> {
        loop {
            tokio::time::sleep(Duration::from_millis(10)).await;
            if let Some(status) = self.process.try_wait()? {
                let output = fs::read_to_string(self.scratch.path().join("output"))?;
                return Err(format!("it ended with {status}\n{output}").into());
            }
            if let Ok(mut connection) = self.connect().await
                && connection.ask(&self.protocol.ping()).await.is_ok()
            {
                return Ok(connection);
            }
        }
    }

    pub async fn connect(&self) -> Result<Connection> {
        Connection::open(self.address, self.protocol).await
    }

    /// Returns the user and system time of all its threads.
    pub fn processor_time(&self) -> Result<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        after_name.split_whitespace().skip(11).take(2).map(|ticks| Ok(TICK * ticks.parse::<u32>()?)).sum()
    }

    /// Returns its syncs so far, as `tools/slow_disk.c` counts them. NaN without that library.
    pub fn syncs(&self) -> f64 {
        let count = fs::read(self.scratch.path().join("syncs")).unwrap_or_default();
        count.try_into().map_or(f64::NAN, |count| u64::from_ne_bytes(count) as f64)
    }

    /// Returns `VmRSS` or `VmHWM` in MB.
    pub fn memory_mb(&self, field: &str) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
        Ok(kib.ok_or_else(|| format!("its status has no {field}"))?.parse::<f64>()? * 1024.0 / 1e6)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
