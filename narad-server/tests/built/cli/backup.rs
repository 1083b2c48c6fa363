//! `narad backup --cancel`.

use serde_json::{Value, json};

use super::stub::{Answer, Stub};

fn backup(id: &str, state: &str) -> Value {
    json!({"id": id, "to": "/backups/monday", "state": state, "took_ms": 1, "files": 0, "total_bytes": 0,
           "linked_bytes": 0, "copied_bytes": 0})
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_stops_the_backup_that_runs_and_fails_if_there_is_none() {
    let stub =
        Stub::start(|_| Answer::body(200, &json!({"backups": [backup("a1", "done")]}).to_string())).await;
    let list = json!({"backups": [backup("b2", "running"), backup("a1", "done")]});
    stub.script("GET /v1/backups", [Answer::body(200, &list.to_string())]);
    stub.script("DELETE /v1/backups/b2", [Answer::body(200, &backup("b2", "failed").to_string())]);

    let first = stub.narad(&["backup", "--cancel"], b"").await;
    let second = stub.narad(&["backup", "--cancel"], b"").await;

    assert_eq!((first.status, first.text().as_str()), (0, "cancelled the backup to /backups/monday\n"));
    assert_eq!((second.status, second.stderr.as_str()), (1, "narad: no backup is running\n"));
}
