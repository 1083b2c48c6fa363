//! `narad topic seek`, `narad topic purge` and `narad apply`.

use test_support::http_support::Narad;

use super::stub::narad;

#[tokio::test(flavor = "multi_thread")]
async fn topic_info_shows_the_hash_of_the_keys_until_a_purge() {
    let broker = Narad::start().await;
    let address = broker.server.addr().to_string();
    let run = async |line: &str| {
        let ran = narad(&address, &Vec::from_iter(line.split(' ')), b"").await;
        assert_eq!(ran.status, 0, "{ran:?}");
        String::from_utf8(ran.stdout).unwrap()
    };
    run("topic add t --ordered --partitions 3").await;
    // Java's client has this key in partition 1.
    run("pub t x --key key-0 --partition 0").await;

    let before = run("topic info t").await;
    run("topic purge t").await;
    let after = run("topic info t").await;

    assert!(before.contains("key hash            crc32\n"), "{before}");
    assert!(after.contains("key hash            murmur2\n"), "{after}");
}

#[tokio::test(flavor = "multi_thread")]
async fn seek_and_purge_say_how_many_messages_they_affect() {
    let broker = Narad::start().await;
    broker.create("t").await;
    let address = broker.server.addr().to_string();
    let run = async |line: &str| narad(&address, &Vec::from_iter(line.split(' ')), b"").await;
    let published = narad(&address, &["pub", "t", "--lines", "--partition", "0"], b"a\nb\nc\n").await;
    assert_eq!(published.status, 0, "{published:?}");

    for (line, output) in [
        (
            "topic seek t --to latest --dry-run",
            "would move the default group of t: 3 messages to skip, 0 to repeat, 0 leases to end",
        ),
        (
            "topic seek t --partition 0 --offset 2",
            "moved the default group of t: 2 messages to skip, 0 to repeat, 0 leases to end",
        ),
        (
            "topic seek t --to 1h",
            "moved the default group of t: 0 messages to skip, 2 to repeat, 0 leases to end",
        ),
        ("topic purge t --dry-run", "would delete 3 messages of t"),
        ("topic purge t", "deleted 3 messages of t"),
        ("topic purge t", "deleted 0 messages of t"),
    ] {
        assert_eq!(run(line).await.text().trim_end(), output);
    }
    assert!(run("topic seek t --group g --to earliest").await.stderr.contains("no consumer group g"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_shows_its_changes_and_names_the_line_of_a_mistake() {
    let broker = Narad::start().await;
    broker.create("t").await;
    let address = broker.server.addr().to_string();
    let file = b"\xef\xbb\xbf[topics.t]\r\npartitions = 4\r\ngroups.g = {}\r\n";
    let changes = "change topic t\n  partitions: 3 -> 4\ncreate group g of t\n";

    assert_eq!(
        narad(&address, &["apply", "-", "--dry-run"], file).await.text(),
        format!("{changes}would make 2 changes\n")
    );
    assert_eq!(narad(&address, &["apply", "-"], file).await.text(), format!("{changes}made 2 changes\n"));
    assert_eq!(narad(&address, &["apply", "-"], file).await.text(), "nothing to change\n");
    assert_eq!(
        narad(&address, &["apply", "-"], b"[topics.t]\npartitions = 2").await.text(),
        "line 2: topic t: partitions stays 4; the file has 2\nnothing to change\n"
    );
    let refused = narad(&address, &["apply", "-"], b"[topics.t]\nordered = true").await;
    assert!(refused.status == 1 && refused.stderr.contains("line 2: topic t: ordered"), "{refused:?}");
    broker.stop().await;
}

#[cfg(feature = "sqs")]
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_entry_shows_the_real_retention_of_its_topic() {
    let broker = Narad::start().await;
    let address = broker.url("");
    let apply = async |file: String| narad(&address, &["apply", "-"], file.as_bytes()).await.text();
    apply("[queues.queue]".to_owned()).await;

    for (name, retention, period, shown) in [
        ("month", "'30d'", 60, "2592000 -> 60"),
        ("most", "'30d'", 1_209_600, "2592000 -> 1209600"),
        ("ever", "'forever'", 1_209_600, "forever -> 1209600"),
        ("sized", "{ name = 'size', max = '1MiB' }", 1_209_600, "size"),
        ("queue", "'30d'", 1_209_600, "2592000 -> 1209600"),
        ("same", "'1d'", 86_400, "nothing to change"),
    ] {
        apply(format!("topics.{name}.retention = {retention}")).await;
        let file = format!("queues.{name}.MessageRetentionPeriod = {period}");

        let dry = narad(&address, &["apply", "-", "--dry-run"], file.as_bytes()).await.text();
        let made = apply(file.clone()).await;

        assert!(dry.contains(shown) && made.contains(shown), "{name}: {dry} {made}");
        assert_eq!(apply(file).await, "nothing to change\n");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_use_the_words_of_the_file_and_the_command() {
    let broker = Narad::start().await;
    let address = broker.url("");
    broker.create("t").await;

    for (key, cause) in [
        ("retention = '5m'", "topic t: retention: "),
        ("visibility_timeout = '1m'", "topic t: visibility_timeout: fixed"),
        ("schema = 'schema.json'", "a path is not accepted"),
    ] {
        let ran = narad(&address, &["apply", "-"], format!("topics.t.{key}").as_bytes()).await;
        assert!(ran.stderr.contains(cause), "{}", ran.stderr);
    }
    let ran = narad(&address, &["topic", "seek", "t", "--group", "default", "--to", "latest"], b"").await;
    assert!(ran.stderr.contains("omit --group"), "{}", ran.stderr);
    broker.stop().await;
}
