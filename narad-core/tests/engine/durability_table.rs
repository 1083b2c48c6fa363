//! Every test named in docs/internals/durability.md exists under the name that `cargo test` uses, and docs/internals/rules.md explains the
//! rule codes in the names of tests.
#![allow(clippy::disallowed_methods, reason = "it reads sources")]

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the names of the test functions in `source`.
fn tests_in(source: &str) -> impl Iterator<Item = String> + '_ {
    let mut is_test = false;
    source.lines().filter_map(move |line| {
        let line = line.trim();
        if line.starts_with("#[test]") || line.starts_with("#[tokio::test") {
            is_test = true;
        }
        let name = line.strip_prefix("async fn ").or_else(|| line.strip_prefix("fn "))?;
        let name = name.split(['(', '<']).next()?;
        std::mem::take(&mut is_test).then(|| name.to_owned())
    })
}

/// Returns the names of all tests in the repository.
fn tests() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open: Vec<_> =
        ["narad-core", "narad-codecs", "narad-retention", "narad-server", "plugins", "fuzz"]
            .map(|folder| repository().join(folder))
            .into();
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.extend(tests_in(&fs::read_to_string(&path).unwrap()));
        }
    }
    found
}

/// Returns the texts between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn every_test_that_the_durability_table_names_exists() {
    let table = fs::read_to_string(repository().join("docs/internals/durability.md")).unwrap();
    let tests = tests();
    assert!(tests.len() > 300, "{} tests found", tests.len());
    let (mut rows, mut unknown) = (0, Vec::new());
    for row in table.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| ---")) {
        let cells: Vec<_> = row.trim().trim_matches('|').split('|').map(str::trim).collect();
        assert_eq!(cells.len(), 4, "what happens, survives, is answered, shows it: {row}");
        if cells[3] == "shown by" {
            continue;
        }
        rows += 1;
        assert!(quoted(cells[3]).next().is_some(), "no test shows it: {row}");
        for name in quoted(cells[3]) {
            // The name is a directory, or a part of a test's name.
            let exists = if name.contains('/') {
                repository().join(name).exists()
            } else {
                tests.iter().any(|test| test.contains(name))
            };
            if !exists {
                unknown.push(name.to_owned());
            }
        }
    }
    assert!(rows > 40, "{rows} rows found");
    assert!(unknown.is_empty(), "docs/internals/durability.md names what is no test: {unknown:?}");
}

#[test]
fn every_rule_in_the_name_of_a_test_is_explained() {
    let rules = fs::read_to_string(repository().join("docs/internals/rules.md")).unwrap();
    let code_of = |test: &str| {
        let (letters, rest) = test.split_once('_')?;
        let number = rest.split('_').next()?;
        let is_code =
            letters.len() == 2 && number.len() == 2 && number.bytes().all(|byte| byte.is_ascii_digit());
        is_code.then(|| format!("{}-{number}", letters.to_uppercase()))
    };

    let codes: BTreeSet<String> = tests().iter().filter_map(|test| code_of(test)).collect();

    assert!(codes.len() > 70, "{} codes found", codes.len());
    let unexplained: Vec<_> = codes.iter().filter(|code| !rules.contains(&format!("| {code} |"))).collect();
    assert!(unexplained.is_empty(), "docs/internals/rules.md does not explain {unexplained:?}");
}
