//! The two five-minute tours work as written, and the links of the manual lead somewhere.

use std::{fs, path::Path, process::Output};

use test_support::{
    clean_env,
    documented::{ADDRESS, blocks, can_run},
    real_broker::Broker,
};

const README: &str = include_str!("../../../README.md");
const COMMAND: &str = include_str!("../../../docs/use/command.md");

/// Returns the commands of the section with this heading.
fn commands(page: &str, heading: &str) -> String {
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).expect("the section is there");
    let section = section.split_once("\n## ").map_or(section, |(section, _)| section);
    blocks(section, "sh").into_iter().map(|(_, text)| text).collect()
}

fn start(home: &Path) -> Broker {
    let mut serve = clean_env::narad();
    serve.args(["serve", "--dev", "--addr", "127.0.0.1:0"]).env("HOME", home);
    Broker::spawn(serve).unwrap()
}

/// Runs the commands as one script that stops at the first failure.
fn run(script: &str, broker: &Broker, home: &Path) -> Output {
    let address = broker.url().replace("http://", "");
    let script = format!(
        "set -euo pipefail\ncurl() {{ command curl -sS --fail-with-body \"$@\"; }}\n{}",
        script.replace(ADDRESS, &address)
    );
    let binaries = Path::new(env!("CARGO_BIN_EXE_narad")).parent().unwrap();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
    let mut bash = clean_env::command("bash");
    bash.args(["-c", &script])
        .current_dir(home)
        .env("HOME", home)
        .env("PATH", path)
        .env("NARAD_ADDR", &address);
    let ran = bash.output().unwrap();
    let (said, complaints) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "{script}\n{said}\n{complaints}");
    ran
}

#[tokio::test(flavor = "multi_thread")]
async fn five_minutes_with_curl() {
    if !can_run("bash") || !can_run("curl") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let broker = start(home.path());
    broker.ready().await;
    let ran = run(&commands(README, "Five minutes with curl"), &broker, home.path());
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    assert!(said.contains("202 Accepted") && said.contains(r#""payload":{"order":1}"#), "{said}");
    assert!(said.trim_end().lines().any(|line| line.starts_with("HTTP/1.1 204")), "the ack: {said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn five_minutes_with_the_command() {
    if !can_run("bash") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let broker = start(home.path());
    broker.ready().await;
    run(&commands(COMMAND, "Five minutes with the command"), &broker, home.path());
    let back = std::fs::read_to_string(home.path().join("back.jsonl")).unwrap();
    assert_eq!(back.lines().count(), 10_001, "every message came back");
}

#[test]
fn ci_runs_the_test_command_of_the_readme() {
    let command = README.lines().find(|line| line.starts_with("cargo test")).unwrap();

    assert!(include_str!("../../../.ci/run").lines().any(|line| line.ends_with(command)), "{command}");
}

/// Returns the text of a page without its blocks of code.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Returns true if `link`, which stands on `page`, names a file and one of its headings, if it names any.
fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let is_named = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "") == anchor
    };
    file.exists()
        && (anchor.is_empty() || prose(&file).lines().filter(|line| line.starts_with('#')).any(is_named))
}

#[test]
fn every_link_of_the_manual_leads_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let folders = [
        "",
        "docs",
        "docs/use",
        "docs/embed",
        "docs/operate",
        "docs/reference",
        "docs/reference/api",
        "docs/internals",
    ];
    let entries = folders.into_iter().flat_map(|dir| fs::read_dir(root.join(dir)).unwrap());
    let pages =
        entries.map(|entry| entry.unwrap().path()).filter(|path| path.extension() == Some("md".as_ref()));

    let mut links = Vec::new();
    for page in pages {
        let text = prose(&page);
        let targets = text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap());
        links
            .extend(targets.filter(|link| !link.contains("://")).map(|link| (page.clone(), link.to_owned())));
    }

    assert!(links.len() > 100, "{} links", links.len());
    links.retain(|(page, link)| !leads_somewhere(page, link));
    assert!(links.is_empty(), "{links:#?}");
}
