//! An encrypted topic whose key is missing. The command shows no zeros for what the broker does not know.

use std::path::Path;

use serde_json::Value;
use test_support::real_broker::{Broker, serve};

const KEYS: &str = "1:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// Runs the command, and returns its exit status, its output and its errors.
fn narad(broker: &Broker, arguments: &[&str]) -> (i32, String, String) {
    let output =
        test_support::clean_env::narad().args(["--server", &broker.url()]).args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

async fn with_the_key(data: &Path) -> Broker {
    let mut command = serve(data);
    command.env("NARAD_AEAD_KEYS", KEYS);
    Broker::start_with(command).await
}

/// Starts a broker with the key. Its topic `secret` has a message that the group `billing` has not consumed.
async fn with_a_secret(data: &Path) -> Broker {
    let broker = with_the_key(data).await;
    assert_eq!(narad(&broker, &["topic", "add", "secret", "--codec", "aead"]).0, 0);
    let client = broker.client("secret");
    assert_eq!(client.consume("?group=billing").await.status, 204);
    assert_eq!(client.produce("", "hello").await.status, 202);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_shows_the_topic_as_empty() {
    let dir = tempfile::tempdir().unwrap();
    assert!(with_a_secret(dir.path()).await.terminate().await.success());

    let broker = Broker::start(dir.path()).await;

    let json = |arguments: &[&str]| -> Value {
        serde_json::from_str(&narad(&broker, &[&["--json"], arguments].concat()).1).unwrap()
    };
    let (group, info) = (json(&["topic", "groups", "secret"]), json(&["topic", "info", "secret"]));
    assert!(group["name"] == "billing" && group["lag_messages"].is_null(), "{group}");
    let report = json(&["server", "report"]);
    assert_eq!(report["totals_complete"], false);
    for numbers in [&report["topics"][0], &info["partition_stats"][0]] {
        let unknown =
            ["segments", "messages", "lag_messages", "size_bytes"].map(|name| numbers[name].is_null());
        assert!(numbers.is_object() && unknown == [true; 4], "{numbers}");
    }
    let (status, _, errors) = narad(&broker, &["sub", "secret", "--peek"]);
    assert!(status == 1 && errors.contains("NARAD_AEAD_KEYS"), "{status}: {errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_copy_is_restored_that_could_not_read_its_messages() {
    let dir = tempfile::tempdir().unwrap();
    let (data, backup) = (dir.path().join("data"), dir.path().join("backup"));
    // After a stop in order, the message is in its partition, and a restore needs no key to put it there.
    assert!(with_a_secret(&data).await.terminate().await.success());
    let broker = with_the_key(&data).await;
    assert_eq!(narad(&broker, &["backup", backup.to_str().unwrap()]).0, 0);

    for keys in [None, Some(KEYS)] {
        let mut restore = test_support::clean_env::narad();
        restore.args([
            "--server",
            &broker.url(),
            "restore",
            "--topic",
            "secret",
            "--as",
            "copy",
            "--data-dir",
        ]);
        let output = restore
            .arg(&data)
            .arg(&backup)
            .envs(keys.map(|keys| ("NARAD_AEAD_KEYS", keys)))
            .output()
            .unwrap();

        assert!(!output.status.success() && !data.join("topics/copy").exists(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("the topic is encrypted"), "{output:?}");
    }
}
