//! What the crash of a release has left only in its journal.

use std::path::Path;

use super::{RELEASES, Stored, WITH_JOURNAL, contents};

/// Returns true if a file below `dir` has `text` in it.
fn has(dir: &Path, text: &str) -> bool {
    let mut files = contents(dir).into_values().flatten();
    files.any(|file| file.windows(text.len()).any(|bytes| bytes == text.as_bytes()))
}

/// Without this, the tests that serve these folders could pass without reading the journal.
#[test]
fn the_crash_of_a_release_has_left_messages_and_acks_only_in_the_journal() {
    for release in &RELEASES[WITH_JOURNAL..] {
        let stored = Stored::unpack(release, "crashed");
        let journal = stored.dir.join("journal");
        let topics = stored.dir.join("topics");

        // Plain records, a compressed batch, and each kind of transaction.
        let transactions = ["recent-first-committed", "recent-first-aborted", "recent-timed_out"];
        for text in ["recent-0", "orders-47", "sent-as-zstd-59"].into_iter().chain(transactions) {
            assert!(has(&journal, text) && !has(&topics, text), "{release}: {text}");
        }
        // These partitions begin in their segments.
        for text in ["orders-7", "sent-as-zstd-29"] {
            assert!(has(&topics, text), "{release}: {text}");
        }
        // Each group's files have its first ack, and no later one.
        let acked = &stored.manifest.acked;
        assert_eq!(acked["recent/consume?"], ["recent-0", "recent-1", "recent-2"]);
        assert_eq!(acked["recent/consume?group=billing"], ["recent-0", "recent-1"]);
        let partition = topics.join("recent/p00000");
        let ahead = std::fs::read(partition.join("consumer.ahead")).unwrap();
        assert!(ahead.starts_with(b"NAAH") && ahead.chunks(4096).all(|slot| slot[16..32] == [0; 16]));
        assert!(has(&partition, r#"{"base":1}"#) && !has(&partition, r#"{"base":2}"#));
        assert!(has(&journal, r#"{"base":2}"#));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_33_the_encrypted_messages_in_the_journal_of_a_release_wait_for_their_key() {
    for release in &RELEASES[WITH_JOURNAL..] {
        println!("{release}");
        let mut stored = Stored::unpack(release, "crashed");
        let keys = stored.manifest.variables.remove("NARAD_AEAD_KEYS").unwrap();
        let served = stored.serve(&stored.dir).await;
        served.assert_delivers("recent/consume?", &stored.manifest.sent["recent"], false).await;
        assert!(served.broker.terminate().await.success());
        stored.manifest.variables.insert("NARAD_AEAD_KEYS".into(), keys);

        let served = stored.serve(&stored.dir).await;

        served.assert_delivers("aead/consume?", &stored.manifest.sent["aead"], false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_31_the_journal_of_a_release_outlasts_a_kill_right_after_the_upgrade() {
    for release in &RELEASES[WITH_JOURNAL..] {
        println!("{release}");
        let stored = Stored::unpack(release, "crashed");
        drop(stored.serve(&stored.dir).await);

        let served = stored.serve(&stored.dir).await;

        served.assert_whole(false).await;
    }
}
