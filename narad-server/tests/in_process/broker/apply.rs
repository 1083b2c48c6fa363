//! A file of topics meets a broker that is in use.

use narad_broker::internal::{Declarations, apply, apply_at_start};
use narad_server::broker::GroupStart;

use crate::broker::simulated::Simulated;

fn file(text: &str) -> Declarations {
    Declarations::parse(text.as_bytes()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_creates_what_is_missing_and_reports_what_an_operator_has_changed() {
    let narad = Simulated::start().await;
    let first = "[topics.t]\npartitions = 2\nretention = '1d'\nschema = 'false'\ncompaction = 'latest'\n";
    let by_hand = "[topics.t]\nretention = '30d'\nschema = 'true'\ncompaction = 'none'";
    apply_at_start(&narad.session, &file(first)).await.unwrap();
    for change in [by_hand, "topics.t.partitions = 4"] {
        apply(&narad.session, &file(change), false).await.unwrap();
    }
    let before = narad.session.topic("t").await.unwrap();

    let applied = apply_at_start(&narad.session, &file(&format!("{first}[topics.new]"))).await.unwrap();

    assert_eq!(Vec::from_iter(applied.changes.iter().map(ToString::to_string)), ["create topic new"]);
    assert_eq!(
        applied.left,
        [
            "line 3: topic t: retention_ms stays 2592000000; the file has 86400000",
            r#"line 5: topic t: compaction stays null; the file has "latest""#,
            "line 2: topic t: partitions stays 4; the file has 2",
            r#"line 4: topic t: schema stays 2; the file has "an earlier version""#,
        ]
    );
    assert_eq!(narad.session.topic("t").await.unwrap(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_reports_a_setting_that_cannot_be_reached() {
    let narad = Simulated::start().await;
    apply(&narad.session, &file("topics.t.schema = 'true'"), false).await.unwrap();

    let applied = apply_at_start(&narad.session, &file("topics.t.schema = 'false'")).await.unwrap();

    assert!(applied.left[0].starts_with("line 1: topic t: schema: incompatible"), "{applied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_makes_the_changes_that_protect_messages_and_no_others() {
    let narad = Simulated::start().await;
    let first =
        "[topics.t]\ncompaction = 'latest'\nretention = '1d'\nschema = 'true'\n[topics.u]\n[topics.dead]";
    apply_at_start(&narad.session, &file(first)).await.unwrap();
    let edited = "[topics.t]\nretention = '90d'\ncompaction = 'none'\nschema = 'false'\nmax_bytes = 5\n\
                  [topics.u]\nparent = 't'\ndead_letter = 'dead'\nmax_deliveries = 3\nretention = '1d'";

    let applied = apply_at_start(&narad.session, &file(edited)).await.unwrap();

    let t = narad.session.topic("t").await.unwrap();
    assert_eq!((t.settings.retention_ms, t.compaction(), t.settings.max_bytes), (90 * 86_400_000, None, 0));
    let u = narad.session.topic("u").await.unwrap();
    assert_eq!((u.settings.max_deliveries, u.parent.is_some()), (3, true));
    assert_eq!(applied.left[1], "line 10: topic u: retention_ms stays 604800000; the file has 86400000");
    assert!(apply_at_start(&narad.session, &file(edited)).await.unwrap().changes.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_takes_the_retention_that_keeps_more_and_ends_if_it_cannot_tell() {
    let narad = Simulated::start().await;
    let size = |max: &str| format!("{{ name = 'size', max = '{max}' }}");
    let day_or_size =
        format!("{{ name = 'any', of = [{{ name = 'age', retention_ms = 86400000 }}, {}] }}", size("1GiB"));
    let pairs = [
        ("'1d'".to_owned(), "'forever'".to_owned()),
        (size("900MiB"), size("1GiB")),
        (size("1GiB"), "'forever'".to_owned()),
        (day_or_size, "'2d'".to_owned()),
        ("{ name = 'size', min = '100MiB' }".to_owned(), size("1GiB")),
        (size("100MiB"), "{ name = 'size', min = '100MiB' }".to_owned()),
    ];

    for (number, (less, more)) in pairs.iter().enumerate() {
        let with = |retention: &str| file(&format!("topics.t{number}.retention = {retention}"));
        apply_at_start(&narad.session, &with(less)).await.unwrap();

        let raised = apply_at_start(&narad.session, &with(more)).await.unwrap();
        let lowered = apply_at_start(&narad.session, &with(less)).await.unwrap();

        assert_eq!((raised.changes.len(), raised.left.len()), (1, 0), "{less} to {more}: {raised:?}");
        assert!(lowered.changes.is_empty() && !lowered.left.is_empty(), "{more} to {less}: {lowered:?}");
    }
    for (setting, cause) in [
        ("retention = '30d'", "cannot tell"),
        ("ordered = true", "fixed"),
        ("durability = 'shared'", "needs a broker with a bucket"),
    ] {
        let refused =
            apply_at_start(&narad.session, &file(&format!("topics.t1.{setting}"))).await.unwrap_err();
        assert!(
            refused.message.starts_with("line 1: topic t1: ") && refused.message.contains(cause),
            "{refused}"
        );
    }
}

#[cfg(feature = "codec-aead")]
#[tokio::test(flavor = "multi_thread")]
async fn a_start_turns_encryption_on_and_never_off() {
    let narad = Simulated::start().await;
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, format!("1:{}=", "A".repeat(43))).unwrap();
    let path = serde_json::json!(keys.path());
    let encrypted = format!("topics.t.codec = {{ name = 'aead', keys.file = {path} }}");

    for text in ["[topics.t]", &encrypted, "topics.t.codec = 'zstd'"] {
        apply_at_start(&narad.session, &file(text)).await.unwrap();
    }

    assert_eq!(narad.session.topic("t").await.unwrap().settings.codec.unwrap()["name"], "aead");
}

#[cfg(feature = "codec-aead")]
#[tokio::test(flavor = "multi_thread")]
async fn one_file_encrypts_a_topic_with_its_children_and_its_dead_letters() {
    let narad = Simulated::start().await;
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, format!("1:{}=", "A".repeat(43))).unwrap();
    let codec = format!("codec = {{ name = 'aead', keys.file = {} }}", serde_json::json!(keys.path()));
    let plain = "topics.t.dead_letter = 'dead'\ntopics.old.parent = 't'\n[topics.dead]";
    apply(&narad.session, &file(plain), false).await.unwrap();
    let encrypted = format!(
        "[topics.new]\nparent = 't'\n[topics.t]\n{codec}\n[topics.old]\nparent = 't'\n{codec}\n[topics.dead]\n{codec}"
    );

    apply_at_start(&narad.session, &file(&encrypted)).await.unwrap();

    for name in ["t", "old", "new", "dead"] {
        assert_eq!(narad.session.topic(name).await.unwrap().settings.codec.unwrap()["name"], "aead");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_misses_nothing_of_a_topic_that_the_file_creates() {
    let narad = Simulated::start().await;
    apply(&narad.session, &file("[topics.old]"), false).await.unwrap();
    let groups = "groups = { a = {}, b = { start = 'latest' } }";

    apply(&narad.session, &file(&format!("[topics.old]\n{groups}\n[topics.new]\n{groups}")), false)
        .await
        .unwrap();

    for (topic, start_of_b) in [("old", GroupStart::Latest), ("new", GroupStart::Earliest)] {
        let groups = narad.session.consumer(topic).unwrap().groups().await.unwrap();
        assert_eq!(
            Vec::from_iter(groups.iter().map(|group| group.start)),
            [GroupStart::Earliest, start_of_b]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_is_compared_with_the_schema_that_its_parent_will_give_it() {
    let narad = Simulated::start().await;
    let schemas = |parent: &str, child: &str| {
        file(&format!("[topics.p]\nschema = '{parent}'\n[topics.c]\nparent = 'p'\nschema = '{child}'"))
    };
    apply(&narad.session, &schemas("false", "false"), false).await.unwrap();

    let refused = apply(&narad.session, &schemas("true", r#"{"type":"object"}"#), false).await.unwrap_err();
    assert_eq!(narad.session.topic("p").await.unwrap().schema_version, 1);
    let applied = apply(&narad.session, &schemas("true", "false"), false).await.unwrap();

    assert!(refused.message.starts_with("line 5: topic c: schema: incompatible with version 2"), "{refused}");
    assert_eq!([applied.changes.len(), applied.left.len()], [1, 1]);
    assert_eq!(narad.session.topic("c").await.unwrap().schema_version, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_gets_latest_keeps_only_a_retention_that_the_file_names() {
    let narad = Simulated::start().await;
    apply(&narad.session, &file("[topics.a]\n[topics.b]"), false).await.unwrap();
    let compacted =
        file("[topics.a]\ncompaction = 'latest'\n[topics.b]\ncompaction = 'latest'\nretention = '7d'");

    let applied = apply(&narad.session, &compacted, false).await.unwrap();

    for (name, retention_ms) in [("a", 0), ("b", 604_800_000)] {
        assert_eq!(narad.session.topic(name).await.unwrap().settings.retention_ms, retention_ms, "{name}");
    }
    assert!(format!("{applied:?}").contains("retention_ms"), "{applied:?}");
    assert!(apply(&narad.session, &compacted, false).await.unwrap().changes.is_empty());
}
