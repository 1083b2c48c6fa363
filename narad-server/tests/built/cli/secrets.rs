//! No command repeats a secret that is part of a URL or of a file of settings.

const SECRET: &str = "hunter2";

/// Runs the command, and returns all that it writes.
fn output(words: &str, variables: &[(&str, &str)]) -> String {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("bad.toml"), "[storage]\nwake = { token = \"hunter2\"\n").unwrap();
    let mut command = test_support::clean_env::narad();
    command.args(words.split(' ')).current_dir(&home).env("HOME", home.path());
    command
        .env("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
        .env("AWS_ACCESS_KEY_ID", "any")
        .env("AWS_SECRET_ACCESS_KEY", "any");
    let done = command.envs(variables.iter().copied()).output().unwrap();
    String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
}

#[test]
fn settings_and_their_errors_have_no_secret() {
    for variable in [
        ("NARAD_BUCKET_URL", "s3://id:hunter2@bucket/narad"),
        ("NARAD_BUCKET_URL", "s3://bucket/narad?token=hunter2"),
        ("NARAD_CLUSTER_ETCD", "me:hunter2@127.0.0.1:1"),
        ("NARAD_TELEMETRY_OTLP_ENDPOINT", "http://me:hunter2@127.0.0.1:1"),
        ("NARAD_TELEMETRY_OTLP_ENDPOINT", "http://127.0.0.1:1/?key=hunter2"),
        ("NARAD_HTTP_ADDR", "http://me:hunter2@127.0.0.1:1"),
        ("NARAD_STORAGE_WAKE", r#"{"name":"http","url":"http://127.0.0.1:1/hooks/hunter2"}"#),
    ] {
        for command in ["config show", "config check", "--json config show"] {
            let text = output(command, &[variable]);

            assert!(!text.is_empty() && !text.contains(SECRET), "{command} with {variable:?}: {text}");
        }
    }
}

#[test]
fn errors_of_commands_have_no_secret() {
    for command in [
        "config check --config bad.toml",
        "serve --dev --addr 127.0.0.1:0 --bucket s3://id:hunter2@bucket/narad",
        "bucket check s3://id:hunter2/x@bucket/narad",
        "log verify s3://bucket/narad?token=hunter2",
        "restore s3://id:hunter2@bucket/backup --data-dir data",
        "--server ftp://me:hunter2@127.0.0.1:1 topic ls",
        "--server me:hunter2@127.0.0.1:x topic ls",
        "--server http://me:hunter2@127.0.0.1:1 ctx add prod",
    ] {
        let text = output(command, &[]);

        assert!(!text.is_empty() && !text.contains(SECRET), "{command}: {text}");
    }
}
