//! `narad pub --failed` loses no line: not one that is too long, and not one that the file had before.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc;

use super::stub::{Answer, Asked, Stub};

const FORMER: &str = "bad\ngood\nlast\n";

fn answer(asked: &Asked) -> Answer {
    match &asked.body[..] {
        b"bad" => Answer::body(400, r#"{"error":"schema says no"}"#),
        b"gone" => Answer::body(404, r#"{"error":"there is no topic t"}"#),
        _ => Answer::status(202),
    }
}

fn args(failed: &Path) -> [&str; 7] {
    ["pub", "t", "--lines", "--in-flight", "1", "--failed", failed.to_str().unwrap()]
}

fn former_file(dir: &Path) -> PathBuf {
    let failed = dir.join("failed");
    fs::write(&failed, FORMER).unwrap();
    failed
}

/// Returns the content of each file, in the order of the names.
fn contents(dir: &Path) -> Vec<String> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_is_replaced_only_at_the_end_of_the_input() {
    for (signal, expected) in [
        (None, &["bad\n", FORMER][..]),
        (Some(Signal::INT), &[FORMER, "bad\n"]),
        (Some(Signal::KILL), &[FORMER, "bad\n"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let failed = former_file(dir.path());
        let (sender, mut requests) = mpsc::unbounded_channel();
        let stub = Stub::start(move |asked| {
            _ = sender.send(());
            answer(asked)
        })
        .await;
        let mut command = test_support::clean_env::narad();
        command.env("NARAD_ADDR", stub.address()).args(args(&failed));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();

        input.write_all(b"bad\ngood\n").unwrap();
        for _ in 0..2 {
            tokio::time::timeout(std::time::Duration::from_secs(60), requests.recv()).await.unwrap();
        }
        let meanwhile = fs::read_to_string(&failed).unwrap();
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&child), signal).unwrap();
        }
        // Ctrl-C ends the filter too.
        drop(input);
        tokio::task::spawn_blocking(move || child.wait().unwrap()).await.unwrap();

        assert_eq!(meanwhile, FORMER);
        assert_eq!(contents(dir.path()), expected, "{signal:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_stays_if_publishing_stops_or_the_pipe_is_empty() {
    let stub = Stub::start(answer).await;
    for (input, expected) in [("gone\nnever\n", &[FORMER, "gone\n"][..]), ("", &[FORMER])] {
        let dir = tempfile::tempdir().unwrap();
        let failed = former_file(dir.path());

        let ran = stub.narad(&args(&failed), input.as_bytes()).await;

        assert!(ran.stderr.contains("failed is unchanged"), "{}", ran.stderr);
        assert_eq!(contents(dir.path()), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_lines_are_kept_if_another_file_is_sent() {
    let stub = Stub::start(answer).await;
    let dir = tempfile::tempdir().unwrap();
    let failed = former_file(dir.path());
    let input = tempfile::NamedTempFile::new().unwrap();
    fs::write(&input, "other\n").unwrap();
    let args = ["pub", "t", "--lines", input.path().to_str().unwrap(), "--failed", failed.to_str().unwrap()];

    let ran = stub.narad(&args, b"").await;

    assert!(ran.status == 0 && ran.stderr.contains("failed.before."), "{}", ran.stderr);
    assert_eq!(contents(dir.path()), ["", FORMER]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_are_too_long_are_saved_in_their_order() {
    let stub = Stub::start(answer).await;
    let dir = tempfile::tempdir().unwrap();
    let failed = dir.path().join("failed");
    let long = "0123456789".repeat(110_000);
    let barely = "x".repeat((1 << 20) + 1);
    let input = format!("bad\n{long}\ngood\n{barely}\nbad\n{long}");

    let ran = stub.narad(&args(&failed), input.as_bytes()).await;

    assert_eq!(ran.status, 1);
    assert!(ran.text().contains("1 accepted, 5 failed"), "{}", ran.text());
    assert!(contents(dir.path()) == [format!("bad\n{long}\n{barely}\nbad\n{long}\n")]);
}
