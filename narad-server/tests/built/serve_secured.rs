//! The built binary without `--dev`: the first user, its password, and how they are reported.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use reqwest::StatusCode;
use test_support::real_broker::Broker;

fn serve(data_dir: &Path) -> Command {
    let mut command = test_support::clean_env::narad();
    command.args(["serve", "--addr", "127.0.0.1:0", "--data-dir"]).arg(data_dir);
    command
}

async fn status(broker: &Broker, password: Option<&str>) -> StatusCode {
    let request = test_support::clean_env::client().get(format!("{}/v1/users", broker.url()));
    let request = match password {
        Some(password) => request.basic_auth("admin", Some(password)),
        None => request,
    };
    request.send().await.unwrap().status()
}

/// Returns the file that the broker names for the generated password.
fn named_file(broker: &Broker) -> Option<PathBuf> {
    let said = broker.said();
    let mut files = said.lines().filter_map(|line| {
        line.strip_prefix("the password of admin is in ")?.strip_suffix(" until you change it")
    });
    let file = files.next().map(PathBuf::from);
    assert_eq!(files.next(), None, "{said}");
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_start_makes_a_user_whose_password_only_a_file_has() {
    let dir = tempfile::tempdir().unwrap();
    let mut quiet = serve(dir.path());
    // The file is named even if the log is off.
    quiet.env("NARAD_LOG_LEVEL", "off");
    let mut broker = Broker::start_with(quiet).await;

    let file = named_file(&broker).expect("a file with the password");
    assert_eq!(file, dir.path().join("admin-password"));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let password = fs::read_to_string(&file).unwrap().trim_end().to_owned();
    assert!(password.len() >= 20, "{password}");
    assert!(!broker.said().contains(&password), "{}", broker.said());
    assert_eq!(status(&broker, None).await, 401);
    assert_eq!(status(&broker, Some("guess")).await, 401);
    assert_eq!(status(&broker, Some(&password)).await, 200);

    // User and password are durable.
    broker.kill();
    let broker = Broker::spawn(serve(dir.path())).unwrap();
    assert_eq!(status(&broker, Some(&password)).await, 200);
    assert_eq!(named_file(&broker), Some(file.clone()));

    let url = format!("{}/v1/users/admin/password", broker.url());
    let change = test_support::clean_env::client().put(url).basic_auth("admin", Some(&password));
    let changed = change.body(r#"{"new_password":"my own"}"#).send().await.unwrap();
    assert_eq!(changed.status(), 204);
    assert!(!file.exists(), "the old password is gone");
    assert!(broker.terminate().await.success());
    let broker = Broker::spawn(serve(dir.path())).unwrap();
    assert_eq!(named_file(&broker), None);
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_is_given_is_taken_and_never_said() {
    let dir = tempfile::tempdir().unwrap();
    let given = "hunter2-and-more";
    for _ in 0..2 {
        let mut command = serve(dir.path());
        command.env("NARAD_ADMIN_PASSWORD", given).env("NARAD_LOG_LEVEL", "trace");
        let broker = Broker::spawn(command).unwrap();
        assert_eq!(status(&broker, Some(given)).await, 200);
        assert_eq!(status(&broker, Some("another-guess")).await, 401);
        assert_eq!(named_file(&broker), None);
        let said = broker.said();
        for secret in [given, "another-guess", "argon2id", "YWRtaW46"] {
            assert!(!said.contains(secret), "{secret} in the log");
        }
        assert!(broker.terminate().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn security_that_is_turned_off_is_warned_of() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(dir.path());
    command.env("NARAD_SECURITY_ENABLED", "false");
    let broker = Broker::spawn(command).unwrap();
    assert_eq!(status(&broker, None).await, 200);
    assert!(broker.said().contains("security is off"), "{}", broker.said());
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_warnings_has_the_audit_lines_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = test_support::real_broker::serve(dir.path());
    command.env("NARAD_LOG_LEVEL", "warn");
    let broker = Broker::start_with(command).await;

    broker.create_topic("orders").await;

    let logged = async {
        while !broker.said().contains("topic.create") {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), logged).await.expect("an audit line");
    assert!(!broker.said().contains("topic created"), "{}", broker.said());
}

#[test]
fn passwords_beyond_loopback_without_tls_are_a_warning() {
    for (addr, warns) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = test_support::clean_env::narad();
        command.args(["serve", "--addr", addr, "--data-dir"]).arg(dir.path());

        let said = Broker::spawn(command).unwrap().said();

        assert_eq!(said.contains("passwords cross the network in clear"), warns, "{said}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_broker_returns_the_memory_of_its_password_checks() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Broker::spawn(serve(dir.path())).unwrap();
    // Only the first start hashes a password by itself.
    start().ready().await;
    let broker = start();
    broker.ready().await;
    let most = broker.data_memory() + (12 << 20);

    assert_eq!(status(&broker, Some("wrong")).await, 401);

    broker.until_data_memory(..most).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_topics_is_applied_before_the_port_opens_and_a_mistake_ends_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("topics.toml");
    let applying = |text: &str| {
        fs::write(&file, text).unwrap();
        let mut command = serve(&dir.path().join("data"));
        command.env("NARAD_ADMIN_PASSWORD", "my own").arg("--apply").arg(&file);
        command
    };

    // The second start finds more partitions than its file has.
    for partitions in [2, 1] {
        let text = format!("[topics.t]\npartitions = {partitions}\ngroups.g = {{}}");
        let mut broker = Broker::spawn(applying(&text)).unwrap();
        let group = test_support::clean_env::client().get(format!("{}/v1/topics/t?group=g", broker.url()));
        assert_eq!(group.basic_auth("admin", Some("my own")).send().await.unwrap().status(), 200);
        broker.kill();
    }

    for mistake in ["[topics.t]\npartition = 2", "[topics.new]\ndead_letter = 'nowhere'"] {
        let ended = applying(mistake).output().unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.code() == Some(1) && said.contains("topics.toml: line 2: "), "{said}");
    }
}

#[cfg(feature = "sqs")]
#[tokio::test(flavor = "multi_thread")]
async fn a_start_lets_a_queue_keep_its_messages_longer_and_never_shorter() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("topics.toml");

    for (seconds, expected_hours) in [(7200, 2), (36_000, 10), (3600, 10)] {
        fs::write(&file, format!("queues.q.MessageRetentionPeriod = {seconds}")).unwrap();
        let mut command = serve(&dir.path().join("data"));
        command.env("NARAD_ADMIN_PASSWORD", "my own").arg("--apply").arg(&file);
        let mut broker = Broker::spawn(command).unwrap();

        let request = test_support::clean_env::client().get(format!("{}/v1/topics/q", broker.url()));
        let topic = request.basic_auth("admin", Some("my own")).send().await.unwrap().text().await.unwrap();

        assert!(
            topic.contains(&format!("\"retention_ms\":{}", expected_hours * 3_600_000)),
            "{seconds}: {topic}"
        );
        broker.kill();
    }
}
