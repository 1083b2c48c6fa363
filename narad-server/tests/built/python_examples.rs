//! The programs in examples/python run, and are short enough to copy.

use std::path::Path;

use crate::{
    clean_env,
    documented::can_run,
    real_broker::{Broker, serve},
};

/// Runs a program against a new broker, and returns what it prints.
async fn run(program: &str) -> Option<String> {
    if !can_run("python3") {
        return None;
    }
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/python");
    for file in ["narad.py", program] {
        let lines = std::fs::read_to_string(directory.join(file)).unwrap().lines().count();
        assert!(lines < 60, "{file} has {lines} lines");
    }
    let data = tempfile::tempdir().unwrap();
    let broker = Broker::spawn(serve(data.path())).unwrap();
    broker.ready().await;
    let mut python = clean_env::command("python3");
    python.arg(program).current_dir(directory).env("NARAD_ADDR", broker.url().replace("http://", ""));
    let ran = python.env("PYTHONDONTWRITEBYTECODE", "1").output().unwrap();
    let said = String::from_utf8(ran.stdout).unwrap();
    assert!(ran.status.success(), "{said}\n{}", String::from_utf8_lossy(&ran.stderr));
    Some(said)
}

#[tokio::test(flavor = "multi_thread")]
async fn work_queue() {
    let Some(said) = run("work_queue.py").await else { return };
    for line in [
        "cat.png: done",
        "busy.png: attempt 1 failed, the server is busy",
        "busy.png: done",
        "broken.png: attempt 3 failed, not an image",
        "dead: broken.png after 3, returned",
        "dead: secret.txt after 1, not for us",
    ] {
        assert!(said.lines().any(|other| other == line), "{line} is not in {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduler() {
    let Some(said) = run("scheduler.py").await else { return };
    let texts: Vec<&str> = said.lines().map(|line| line.split_once(": ").unwrap().1).collect();
    let place = |text: &str| texts.iter().position(|other| *other == text).unwrap();
    assert!(place("preheat the oven") < place("take the cake out of the oven"), "{said}");
    assert_eq!(texts.iter().filter(|text| **text == "stir the soup").count(), 3, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_workers() {
    let Some(said) = run("ordered_workers.py").await else { return };
    assert_eq!(said, "ann: 20 events in order\nbob: 20 events in order\neve: 20 events in order\n");
}
