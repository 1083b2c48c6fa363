//! Starts and stops the built binary as a user would. Also provides a client and a ledger for its tests.

mod client;
mod copy;
mod ledger;
mod store;
mod strace;

use std::{
    io::{BufRead, BufReader, Lines},
    path::Path,
    process::{Child, ChildStderr, Command, ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

pub use client::Client;
pub use copy::copy_tree;
pub use ledger::Ledger;
use parking_lot::Mutex;
pub use store::Store;
pub use strace::{Attached, can_trace, has_injected, under_strace};

/// A running `narad serve --dev`. Killed when dropped.
pub struct Broker {
    child: Child,
    url: String,
    said: Said,
}

/// What the broker has written to standard error so far.
pub type Said = Arc<Mutex<String>>;

/// The broker exited instead of listening.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    pub said: String,
}

/// Returns the panic message of a case that ran in its own task.
pub fn reason(panic: tokio::task::JoinError) -> String {
    let payload = panic.into_panic();
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    payload.downcast_ref::<String>().cloned().or(text).unwrap_or_default()
}

/// Creates the command `narad serve --dev` on a free port.
pub fn serve(data_dir: &Path) -> Command {
    let mut command = crate::clean_env::narad();
    add_arguments(&mut command, data_dir);
    command
}

/// Like `serve`, through a shell that has first run `ulimit` with `options`.
pub fn serve_under(options: &str, data_dir: &Path) -> Command {
    let mut shell = crate::clean_env::command("sh");
    shell.args(["-c", &format!("ulimit {options} && exec \"$0\" \"$@\""), &crate::clean_env::narad_path()]);
    add_arguments(&mut shell, data_dir);
    shell
}

pub fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

fn add_arguments(command: &mut Command, data_dir: &Path) {
    command.args(["serve", "--dev", "--addr", "127.0.0.1:0", "--data-dir"]).arg(data_dir);
}

impl Broker {
    /// Starts the broker and waits until it is ready.
    pub async fn start(data_dir: &Path) -> Self {
        Self::start_with(serve(data_dir)).await
    }

    /// Like `start`, with a command that the test has prepared.
    pub async fn start_with(command: Command) -> Self {
        let broker = Self::spawn(command).unwrap_or_else(|ended| panic!("the broker ended: {ended:?}"));
        broker.ready().await;
        broker
    }

    /// Starts the broker and waits until it listens or has exited.
    pub fn spawn(mut command: Command) -> Result<Self, Ended> {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let said = Said::default();
        let Some(url) = listening(&mut lines, &said) else {
            let status = child.wait().unwrap();
            return Err(Ended { status, said: said.lock().clone() });
        };
        // Keep reading the output, so that the broker never blocks on a full pipe.
        let log = Arc::clone(&said);
        std::thread::spawn(move || lines.map_while(Result::ok).for_each(|line| add(&log, &line)));
        Ok(Self { child, url, said })
    }

    /// Waits until the broker is ready.
    pub async fn ready(&self) {
        let client = crate::clean_env::client();
        for _ in 0..1500 {
            let answer = client.get(format!("{}/readyz", self.url)).send().await;
            if answer.is_ok_and(|answer| answer.status() == 200) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("the broker did not become ready: {}", self.said());
    }

    pub fn url(&self) -> String {
        self.url.clone()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process's CPU time in clock ticks, usually hundredths of a second.
    pub fn ticks(&self) -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap();
        // The name in parentheses may contain anything. User and system time are fields 14 and 15.
        let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
        fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
    }

    /// Returns the most memory that the process has used, in bytes. Needs Linux.
    pub fn peak_memory(&self) -> usize {
        self.memory("VmHWM:")
    }

    /// Returns the memory that the process uses now, without its code, in bytes. Needs Linux.
    pub fn data_memory(&self) -> usize {
        self.memory("RssAnon:")
    }

    /// Waits until [`data_memory`](Self::data_memory) is in `range`.
    pub async fn until_data_memory(&self, range: impl std::ops::RangeBounds<usize> + std::fmt::Debug) {
        for _ in 0..400 {
            if range.contains(&self.data_memory()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("{} bytes are not in {range:?}", self.data_memory());
    }

    fn memory(&self, field: &str) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
    }

    /// Returns what the broker has written to standard error so far.
    pub fn said(&self) -> String {
        self.said.lock().clone()
    }

    pub fn client(&self, topic: &str) -> Client {
        Client::new(self.url(), topic)
    }

    pub async fn create_topic(&self, name: &str) {
        let body = format!("{{\"name\":\"{name}\"}}");
        let answer = crate::clean_env::client()
            .post(format!("{}/v1/topics", self.url))
            .body(body)
            .send()
            .await
            .unwrap();
        assert_eq!(answer.status(), 201);
    }

    /// Kills the broker with `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends a signal, such as `-HUP`.
    pub fn signal(&self, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.pid().to_string()]).status().unwrap().success());
    }

    /// Waits until the broker has written `text` to standard error.
    pub async fn until_said(&self, text: &str) {
        for _ in 0..3000 {
            if self.said().contains(text) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the broker never said {text:?}: {}", self.said());
    }

    /// Sends SIGTERM and returns the exit status.
    pub async fn terminate(mut self) -> ExitStatus {
        self.signal("-TERM");
        for _ in 0..1500 {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the broker did not end within 15 s of SIGTERM: {}", self.said());
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// Reads up to the line with the broker's address. Returns `None` if the broker exits before it.
fn listening(lines: &mut Lines<BufReader<ChildStderr>>, said: &Said) -> Option<String> {
    loop {
        let line = lines.next()?.ok()?;
        if let Some(url) = line.strip_prefix("listening on ") {
            return Some(url.to_owned());
        }
        add(said, &line);
    }
}

fn add(said: &Said, line: &str) {
    let mut said = said.lock();
    said.push_str(line);
    said.push('\n');
}

/// Returns a payload that is so large that it goes straight to the segment of its partition.
pub fn large(text: &str) -> String {
    format!("{text} {}", "x".repeat(64 << 10))
}

/// Stands for the newest segment of the journal in [`file_in`].
pub const JOURNAL: &str = "journal/*.log";

/// Returns the path of a file of a data directory.
pub fn file_in(data_dir: &Path, file: &str) -> std::path::PathBuf {
    if file != JOURNAL {
        return data_dir.join(file);
    }
    let paths = std::fs::read_dir(data_dir.join("journal")).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "log")).max().unwrap()
}
