//! Nested input is refused before it takes the stack or the memory of the broker.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    http_support::{Narad, answer},
    secured::Secured,
};

/// Returns `levels` inline tables in each other, each under a key with `dots` dots.
fn tables(levels: usize, dots: usize) -> String {
    format!("{}1{}", format!("{{{}a = ", "a.".repeat(dots)).repeat(levels), "}".repeat(levels))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_nests_too_deep_or_has_too_many_parts_is_refused() {
    let narad = Narad::start().await;
    let many = |part: fn(usize) -> String| (0..30_000).map(part).collect::<String>();
    let files = [
        (format!("topics.t.codec = {}", tables(60, 60)), "levels deep"),
        (format!("topics.t.codec = {}", tables(8, 7)), "levels deep"),
        (format!("topics.t.codec = {}", "[".repeat(500_000)), "levels deep"),
        (format!("[topics.t.codec{}]\nb = {}", ".a".repeat(40), tables(30, 0)), "levels deep"),
        (format!("topics.t.codec = {}", format!("{{{}a = ] ", "a.".repeat(60)).repeat(70)), "line 1: "),
        (format!("[topics.t.codec]\n{}", many(|n| format!("k{n}.a.a.a = 1\n"))), "split the file"),
        (format!("topics.t.codec = [{}]", "1,".repeat(500_000)), "split the file"),
        (r#"topics.t.codec = { "$serde_json::private::RawValue" = '"zstd"' }"#.to_owned(), "reserved"),
    ];

    for (file, cause) in files {
        let error = narad.post("/v1/apply", file.clone()).await.error(400);

        assert!(error.contains(cause), "{file:.80}: {error:.200}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_takes_as_many_levels_and_topics_as_the_manual_says() {
    let narad = Narad::start().await;
    let schema = format!("{}true{}", "{not = ".repeat(62), "}".repeat(62));
    let topic = |n| format!("[topics.t{n}]\npartitions = 1\ngroups.g = {{ start = 'latest' }}\n");
    let last_is_wrong = (0..8000).map(topic).collect::<String>() + "partition = 1";

    narad.post("/v1/apply", format!("topics.t.schema = {schema}")).await.is(200);
    let deeper = narad.post("/v1/apply", format!("topics.t.schema = {{not = {schema}}}")).await.error(400);
    let long = narad.post("/v1/apply", last_is_wrong).await.error(400);

    assert!(deeper.contains("more than 64 levels"), "{deeper}");
    assert!(long.starts_with("line 24001: partition: unknown key"), "{long}");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_a_topic_have_limits_of_depth_and_parts() {
    let narad = Narad::start().await;
    let lists = |levels| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
    let any =
        |levels| format!("{}\"forever\"{}", r#"{"name":"any","of":["#.repeat(levels), "]}".repeat(levels));
    let settings = [
        ("codec", format!(r#"{{"name":"zstd","a":{}}}"#, lists(100)), "levels deep"),
        ("compaction", format!(r#"{{"name":"latest","a":{}}}"#, lists(100)), "levels deep"),
        ("retention", any(40), "levels deep"),
        ("retention", any(20_000), "body: "),
        ("schema", lists(50_000), "schema"),
        ("codec", format!("[{}1]", r#"{"":1},"#.repeat(100_000)), "MiB of memory"),
    ];

    for (key, value, cause) in settings {
        let error = narad.post("/v1/topics", format!(r#"{{"name":"t","{key}":{value}}}"#)).await.error(400);

        assert!(error.contains(cause), "{key} {value:.80}: {error:.200}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_field_name_makes_the_parser_count_its_levels_anew() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let wrap = |inner: String, _| {
        let escaped = inner.replace('\\', "\\u005c").replace('"', "\\u0022");
        format!(r#"{}{{"$serde_json::private::RawValue":"{escaped}"}}{}"#, "[".repeat(120), "]".repeat(120))
    };
    let body = format!(r#"{{"compaction":{}}}"#, (0..200).fold("1".to_owned(), wrap));

    let error = narad.send(Method::PATCH, "/v1/topics/t", body).await.error(400);

    assert!(error.contains("reserved"), "{error:.200}");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_a_user_without_any_grant_is_not_read() {
    let narad = Secured::start().await;
    narad.user("ann", "ann's own", json!([])).await;
    let request = narad.request(Method::POST, "/v1/apply", &Value::Null).basic_auth("ann", Some("ann's own"));

    let error = answer(request.body("not a file")).await.error(403);

    assert!(error.contains("without any grant"), "{error}");
    narad.stop().await;
}
