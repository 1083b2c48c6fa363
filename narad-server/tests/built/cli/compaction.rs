//! Compacted topics from the command line, with a real broker.

use serde_json::json;
use test_support::http_support::Narad;

use super::groups::narad;

#[tokio::test(flavor = "multi_thread")]
async fn cp_48_cp_49_a_topic_is_compacted_and_a_key_is_erased() {
    let broker = Narad::start().await;
    let created = narad(&broker, "topic add t --partitions 1 --compaction latest").await.text();
    assert!(created.contains("retention forever") && created.contains("compaction latest"), "{created}");
    narad(&broker, "topic add copy --parent t --compaction tombstones").await;
    for words in ["a1 -k a", "b1 -k b", "c1 -k c", "a2 -k a", "--tombstone -k b"] {
        narad(&broker, &format!("pub t {words}")).await;
    }

    let compacted = narad(&broker, "topic compact t").await.text();
    let erased = narad(&broker, "topic erase t c").await.text();

    assert!(compacted.starts_with("compacted t: 2 messages removed"), "{compacted}");
    for fact in ["and its copies", "tombstone", "backups"] {
        assert!(erased.contains(fact), "{fact} is not in {erased}");
    }
    // Removed offsets are no loss, so the command reports none, and succeeds.
    let replayed = narad(&broker, "--json replay t").await;
    let found: Vec<_> = replayed.objects().iter().map(|one| json!([one["key"], one["payload"]])).collect();
    assert_eq!(found, [json!(["a", "a2"]), json!(["b", null]), json!(["c", null])]);
    assert_eq!(replayed.stderr, "");
    assert!(narad(&broker, "topic info t").await.text().contains("compaction          latest"));
    narad(&broker, "topic edit copy --compaction none").await;
    assert!(!narad(&broker, "topic edit t --compaction none").await.text().contains("compaction"));
    broker.stop().await;
}
