//! The modules of the broker form layers: no path in the source names a module above it or beside it.
#![allow(clippy::unwrap_used, missing_docs, reason = "tests")]

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The modules from the bottom up. Those in one line may not use each other.
const LAYERS: &[&[&str]] = &[
    &["security"],
    &["error", "BrokerError", "ErrorKind", "settings", "cluster", "hooks"],
    &["tasks", "keys", "retry_after", "memory", "nesting"],
    &["shard", "link"],
    &["routing"],
    &["node"],
    &["topics", "users"],
    &["messages"],
    &["observe", "backup"],
    &["parts"],
    &["session"],
    &["apply"],
    &["broker"],
    &["front_end"],
];
/// These files name everything by its public path.
const ON_TOP: [&str; 3] = ["lib.rs", "internal.rs", "tests.rs"];

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Returns the first name of each path in `tree`, which is what follows `crate::`: one path, or many in braces.
fn first_names(tree: &str) -> Vec<&str> {
    fn name(path: &str) -> &str {
        path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_' && c != '*').next().unwrap()
    }
    if !tree.starts_with('{') {
        return vec![name(tree)];
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, c) in tree.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (c, depth) {
            (_, 0) => break,
            ('{' | ',', 1) => names.push(name(&tree[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Returns the names at the root of the crate that `file`, a path below `src/`, uses although they are not below it.
/// A re-export such as `crate::Broker` is in no layer, so it cannot hide where an item lives.
fn forbidden_names(file: &Path, source: &str) -> Vec<String> {
    let module = Path::new(file.iter().next().unwrap()).file_stem().unwrap().to_str().unwrap();
    let own = layer(module).unwrap_or_else(|| panic!("give the module {module} a layer"));
    let before_tests = source.split("#[cfg(test)]").next().unwrap();
    let code: String = before_tests.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let depth = file.iter().count() - usize::from(file.ends_with("mod.rs"));
    let roots = ["crate::".to_owned(), "super::".repeat(depth)];
    let names = roots.iter().flat_map(|root| code.split(root.as_str()).skip(1)).flat_map(first_names);
    names
        .filter(|&name| name != module && layer(name).is_none_or(|used| used >= own))
        .map(str::to_owned)
        .collect()
}

#[test]
fn each_module_uses_only_those_below_it() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut wrong = Vec::new();

    for path in files(&src) {
        let file = path.strip_prefix(&src).unwrap();
        if !ON_TOP.iter().any(|top| file.ends_with(top)) {
            let names = forbidden_names(file, &fs::read_to_string(&path).unwrap());
            wrong.extend(names.iter().map(|name| format!("{} uses crate::{name}", file.display())));
        }
    }

    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_way_to_name_a_higher_module_is_found() {
    let found = |source| forbidden_names(Path::new("topics/links.rs"), source);

    assert_eq!(found("use crate::{\n    shard::{Hosted, Shard},\n    session::Session,\n};"), ["session"]);
    assert_eq!(found("use crate::users::Users;"), ["users"]);
    assert_eq!(found("use crate::{Broker, BrokerError};"), ["Broker"]);
    assert_eq!(found("use super::super::observe::Observer;"), ["observe"]);
    assert_eq!(found("fn check() { crate::messages::check_headers([]) }"), ["messages"]);
    assert!(found("/// See [`crate::Session`].\nuse super::Topics;").is_empty());
}
