//! Runs every example in docs/reference/api and docs/use with curl and compares the answers. Every route must have an example.
//!
//! `documented/mod.rs` describes the format of the examples. Those in `console cluster` blocks show a cluster's answers.
//! They run only to check that a single broker refuses them.

use std::collections::{BTreeMap, BTreeSet};

use test_support::{
    documented::{Example, blocks, can_run, examples, same_body},
    http_support::{Narad, contract},
};

/// The pages, in the order in which their examples build on each other.
const PAGES: [&str; 4] = [
    include_str!("../../../../docs/reference/api/README.md"),
    include_str!("../../../../docs/reference/api/topics.md"),
    include_str!("../../../../docs/reference/api/messages.md"),
    include_str!("../../../../docs/reference/api/admin.md"),
];

/// The guides, in the same order. They need a broker of their own.
const GUIDES: [&str; 3] = [
    include_str!("../../../../docs/use/producing.md"),
    include_str!("../../../../docs/use/consuming.md"),
    include_str!("../../../../docs/use/compaction.md"),
];

const NO_CLUSTER: &str = "HTTP/1.1 404 Not Found\n\n{\"error\":\"this broker is no node of a cluster\"}";

/// Returns the examples in the `console cluster` blocks of `page`.
fn cluster_examples(page: &str) -> Vec<Example> {
    examples(&page.replace("```console\n", "```text\n").replace("```console cluster\n", "```console\n"))
}

/// Returns the cluster's examples with the answer of a single broker. It serves only the list of members.
fn refused_examples() -> Vec<Example> {
    let refused = |example: Example| Example {
        line: example.line,
        command: example.command.replacen("curl -i ", "curl ", 1).replacen("curl ", "curl -i ", 1),
        answer: NO_CLUSTER.to_owned(),
    };
    let all = PAGES.into_iter().flat_map(cluster_examples);
    all.filter(|example| example.request().1 != "/v1/cluster/members").map(refused).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_example_gets_the_answer_that_it_states() {
    check(PAGES.into_iter().flat_map(examples).chain(refused_examples()).collect()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_example_of_the_guides_gets_the_answer_that_it_states() {
    check(GUIDES.into_iter().flat_map(examples).collect()).await;
}

/// Runs examples in their order against a new broker.
async fn check(examples: Vec<Example>) {
    assert!(!examples.is_empty());
    if !can_run("curl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    // The manual's example needs a topic directory from another broker.
    std::fs::create_dir_all(dir.path().join("topics/old-orders/p00000")).unwrap();
    let narad =
        Narad::start_in(dir, |config| config.access_key_secret = Some("the secret of access keys".into()))
            .await;
    narad.ready().await;
    let (address, dir) = (narad.server.addr().to_string(), tempfile::tempdir().unwrap());
    tokio::task::spawn_blocking(move || {
        let mut known = BTreeMap::new();
        for example in examples {
            example.check(&address, dir.path(), &mut known);
        }
    })
    .await
    .unwrap();
    narad.stop().await;
}

#[test]
fn every_curl_in_the_manual_is_an_example() {
    let plain = PAGES.into_iter().flat_map(|page| blocks(page, ""));
    let plain: Vec<_> = plain.filter(|(_, text)| text.contains("curl ")).collect();
    assert!(plain.is_empty(), "these blocks have no answers, make them console blocks: {plain:?}");
}

#[test]
fn every_route_has_an_example() {
    let all = PAGES.into_iter().flat_map(examples).chain(PAGES.into_iter().flat_map(cluster_examples));
    let shown: BTreeSet<(String, String)> = all.map(|example| example.request()).collect();
    let missing: Vec<String> = routes()
        .into_iter()
        .filter(|(method, route)| {
            !shown.iter().any(|(by, path)| by == method && contract::is_of(path, route))
        })
        .map(|(method, route)| format!("{method} {route}"))
        .collect();
    assert!(missing.is_empty(), "docs/reference/api has no example of {missing:#?}");
}

/// Returns the method and path of every route.
fn routes() -> BTreeSet<(String, String)> {
    let mut routes = BTreeSet::new();
    for (path, item) in contract::DOCUMENT["paths"].as_object().unwrap() {
        for (method, _) in item.as_object().unwrap() {
            if method != "parameters" {
                routes.insert((method.to_uppercase(), path.clone()));
            }
        }
    }
    assert!(
        routes.contains(&("POST".to_owned(), "/v1/topics".to_owned())) && routes.len() >= 15,
        "{routes:?}"
    );
    routes
}

#[test]
fn an_answer_that_is_another_is_noticed() {
    let mut known = BTreeMap::new();
    let wanted = r#"{"name":"a<b","id":"<id>","at":<seconds>,"list":[1]}"#;
    let mut same = |found: &str| same_body(wanted, found, &mut known);
    assert_eq!(same(r#"{"list":[1],"at":7,"id":"x","name":"a<b"}"#), Ok(()));
    for other in [
        r#"{"list":[1],"at":7,"id":"x","name":"a<c"}"#,
        r#"{"list":[1],"at":7,"id":"x"}"#,
        r#"{"list":[1],"at":7,"id":"x","name":"a<b","more":1}"#,
        r#"{"list":[1,2],"at":7,"id":"x","name":"a<b"}"#,
        r#"{"list":[1],"at":{},"id":"x","name":"a<b"}"#,
        "",
        "text",
    ] {
        assert!(same(other).is_err(), "{other}");
    }
    assert_eq!((known["id"].as_str(), known["seconds"].as_str()), ("x", "7"));
    assert!(same_body(r#"{"a":1,...}"#, r#"{"a":1,"b":2}"#, &mut known).is_ok());
    assert!(same_body(r#"{"a":1,...}"#, r#"{"a":2,"b":2}"#, &mut known).is_err());
    assert!(same_body("a 1\n...", "a 1\nb 2", &mut known).is_ok());
    assert!(same_body("a 2\n...", "a 1\nb 2", &mut known).is_err());
}
