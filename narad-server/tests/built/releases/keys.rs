//! The keys of stored topics keep their partitions, and the hashes that release 0.5.0 has stored of them go.

use std::{fs, path::Path};

use reqwest::Method;
use serde_json::{Value, json};

use super::{RELEASES, Stored, WITH_JOURNAL};

/// Returns true if a file below `dir` has hashes of keys.
fn has_first_keys(dir: &Path) -> bool {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| match path.is_dir() {
        true => has_first_keys(&path),
        false => String::from_utf8_lossy(&fs::read(path).unwrap()).contains(r#"\"first\":{"#),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_new_backup_nor_the_data_directory_keeps_the_hashes_of_first_keys() {
    let stored = Stored::unpack(RELEASES[WITH_JOURNAL], "clean");
    let backup = stored.scratch.path().join("new-backup");
    assert!(has_first_keys(&stored.dir));

    let served = stored.serve(&stored.dir).await;
    served.run("/v1/backups", json!({ "to": backup })).await;
    assert!(served.broker.terminate().await.success());

    assert!(!has_first_keys(&backup));
    assert!(!has_first_keys(&stored.dir));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_each_release_keep_their_partitions() {
    for release in RELEASES {
        let stored = Stored::unpack(release, "clean");
        let served = stored.serve(&stored.dir).await;
        let mut checked = 0;
        // A child with a delay accepts no messages of its own.
        for topic in stored.manifest.sent.keys().filter(|topic| *topic != "later") {
            let leased = served.get(&format!("/v1/topics/{topic}/consume?max=100")).await;
            for message in leased["messages"].as_array().into_iter().flatten() {
                let path = format!("/v1/topics/{topic}/produce/batch");
                let again = json!({"messages": [{"key": message["key"], "payload": "new"}]});

                let request = served.request(Method::POST, &path, &stored.manifest.logins[0]).json(&again);
                let answer: Value = request.send().await.unwrap().json().await.unwrap();

                assert_eq!(
                    answer["stored"][0]["partition"], message["partition"],
                    "{release} {message} {answer}"
                );
                checked += 1;
            }
        }
        assert!(checked > 20, "{release}: {checked}");
    }
}
