//! Files as people save them, files that are too large, and text from other users.

use std::{fs, path::Path};

use serde_json::{Value, json};
use test_support::{http_support::Narad, saved::forms};

use super::stub::{Answer, Stub, narad};

fn save(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    fs::write(dir.join(name), content).unwrap();
    dir.join(name).to_str().unwrap().to_owned()
}

fn last_body(stub: &Stub) -> Value {
    serde_json::from_slice(&stub.asked().pop().unwrap().body).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_the_same_however_the_file_was_saved() {
    for saved in forms("{\"id\":1}\n größe \nlast") {
        let stub = Stub::start(|_| Answer::status(202)).await;

        let ran = stub.narad(&["pub", "t", "--lines", "-"], &saved).await;

        assert_eq!(ran.status, 0, "{}", ran.stderr);
        assert_eq!(stub.produced(), [" größe ", "last", "{\"id\":1}"], "{saved:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_and_a_schema_are_the_same_however_their_files_were_saved() {
    let (stub, dir) = (Stub::start(|_| Answer::status(400)).await, tempfile::tempdir().unwrap());
    for saved in forms("sécret \n") {
        stub.narad(&["user", "add", "ann", "--password-file", "-"], &saved).await;
        assert_eq!(last_body(&stub)["password"], "sécret ", "{saved:?}");
    }
    for saved in forms("{\n\"title\": \"größe\"}\n") {
        stub.narad(&["topic", "add", "t", "--schema", &save(dir.path(), "schema.json", &saved)], b"").await;
        assert_eq!(last_body(&stub)["schema"], json!({"title": "größe"}), "{saved:?}");
    }
    assert_eq!(stub.asked().len(), 2 * forms("").len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_is_the_same_however_it_was_saved_and_null_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let load = |name: &str, content: &[u8]| {
        let config = Some(save(dir.path(), name, content).into());
        let overrides = narad_server::config::Overrides { config, ..Default::default() };
        narad_server::config::load(&overrides, []).map(|(config, _)| config.http.max_connections)
    };
    for (name, text) in
        [("n.toml", "[http]\nmax_connections = 7\n"), ("n.json", "{\"http\":\n{\"max_connections\":7}}")]
    {
        for saved in forms(text) {
            assert_eq!(load(name, &saved).unwrap(), 7, "{saved:?}");
        }
    }
    for (name, text) in [
        ("n.json", r#"{"http": {"max_connections": null}}"#),
        ("n.json", r#"{"http": {"idle_timeout": null}}"#),
        ("n.json", r#"{"http": null}"#),
        ("n.toml", "[http]\naddr = null\n"),
    ] {
        let error = load(name, text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("null is not a value here"), "{text}: {error}");
    }
}

#[test]
fn certificates_and_keys_are_read_however_they_were_saved_and_an_unusable_key_says_why() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let load = |cert: &[u8], key: &[u8]| {
        let mut http = narad_server::config::Config::default().http;
        http.tls_cert_file = Some(save(dir.path(), "cert.pem", cert).into());
        http.tls_key_file = Some(save(dir.path(), "key.pem", key).into());
        narad_http::Tls::load(&http).map(|tls| tls.is_some()).map_err(|error| error.to_string())
    };
    for (cert, key) in forms(&made.cert.pem()).iter().zip(forms(&made.signing_key.serialize_pem())) {
        assert_eq!(load(cert, &key), Ok(true));
        let both = save(dir.path(), "ca.pem", cert);
        narad_tls::client(narad_tls::Trust::File(Path::new(&both)), None).unwrap();
    }
    let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let joined = format!("\u{feff}{cert}\u{feff}{key}");
    assert_eq!(load(joined.as_bytes(), joined.as_bytes()), Ok(true));
    let indented = format!("  {cert}{key}").replace('\n', "\n  ");
    assert_eq!(load(indented.as_bytes(), indented.as_bytes()), Ok(true));
    for (label, headers, cause) in [
        ("ENCRYPTED PRIVATE KEY", "", "passphrase"),
        ("EC PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n", "passphrase"),
        ("EC PRIVATE KEY", "", "not supported"),
    ] {
        let key = format!("-----BEGIN {label}-----\n{headers}AAAA\n-----END {label}-----\n");
        let error = load(made.cert.pem().as_bytes(), key.as_bytes()).unwrap_err();
        assert!(error.starts_with("http.tls_key_file") && error.contains(cause), "{error}");
        let both = save(dir.path(), "both.pem", format!("{cert}{key}"));
        let error = narad_tls::client(narad_tls::Trust::NoAuthority, Some(Path::new(&both))).unwrap_err();
        assert!(error.contains(cause), "{error}");
        let mut check = test_support::clean_env::narad();
        check.env("NARAD_HTTP_TLS_CERT_FILE", dir.path().join("cert.pem"));
        let ran = check.env("NARAD_HTTP_TLS_KEY_FILE", &both).args(["config", "check"]).output().unwrap();
        assert!(!ran.status.success() && String::from_utf8_lossy(&ran.stderr).contains(cause), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_without_an_end_is_refused_with_the_limit() {
    let (stub, dir) = (Stub::start(|_| Answer::status(202)).await, tempfile::tempdir().unwrap());
    let endless = dir.path().join("endless.toml");
    std::os::unix::fs::symlink("/dev/zero", &endless).unwrap();
    for (args, limit) in [
        (&["pub", "t", "--file"][..], "1048576"),
        (&["pub", "t", "--lines"], "1048576"),
        (&["topic", "add", "t", "--schema"], "65536"),
        (&["user", "add", "ann", "--password-file"], "4096"),
        (&["config", "check", "--config"], "1048576"),
    ] {
        let ran = stub.narad(&[args, &[endless.to_str().unwrap()]].concat(), b"").await;
        assert!(ran.status != 0 && ran.stderr.contains(limit), "{args:?}: {}", ran.stderr);
    }
    assert!(stub.asked().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_time_may_have_an_offset() {
    let stub = Stub::start(|_| Answer::status(202)).await;

    stub.narad(&["pub", "t", "x", "--deliver-at", "2023-11-14T23:13:20+01:00"], b"").await;
    let seconds = stub.narad(&["pub", "t", "x", "--deliver-at", "1700000000"], b"").await;

    assert_eq!(stub.asked().pop().unwrap().request, "POST /v1/topics/t/produce?deliver_at=1700000000000");
    assert!(seconds.status == 2 && seconds.stderr.contains("seconds"), "{}", seconds.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deepest_schema_can_be_shown() {
    let (broker, dir) = (Narad::start().await, tempfile::tempdir().unwrap());
    let address = broker.server.addr().to_string();
    let deepest = format!("{{\n\"examples\":{}{}}}", "[".repeat(255), "]".repeat(255));
    let file = save(dir.path(), "schema.json", &deepest);

    for args in [&["topic", "add", "t", "--schema", &file][..], &["topic", "info", "t"], &["replay", "t"]] {
        let ran = narad(&address, args, b"").await;
        assert_eq!(ran.status, 0, "{args:?}: {}", ran.stderr);
    }
    assert_eq!(narad(&address, &["topic", "schema", "t"], b"").await.text().trim_end(), deepest);
    for command in ["info", "schema"] {
        let shown = narad(&address, &["--json", "topic", command, "t"], b"").await.text();
        assert!(shown.lines().count() == 1 && shown.contains(&deepest.replace('\n', " ")), "{shown}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn text_from_other_users_stays_text() {
    let text = "a\u{1b}[2J\u{9b}\nrow";
    let stub = Stub::start(move |asked| match asked.request.ends_with("/tokens") {
        true => Answer::body(200, &json!([{"id": "1", "description": text, "created_at_ms": 0}]).to_string()),
        false => Answer::body(400, &json!({"error": text}).to_string()),
    })
    .await;

    let listed = stub.narad(&["user", "token", "ls", "ann"], b"").await;
    let refused = stub.narad(&["pub", "t", "x"], b"").await;

    for shown in [listed.text(), refused.stderr] {
        assert!(shown.contains(r"a\u{1b}[2J\u{9b}\nrow"), "{shown:?} {}", listed.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_is_refused_like_any_other_time() {
    let stub = Stub::start(|_| Answer::status(400)).await;
    let start = async |start| stub.narad(&["sub", "t", "--group", "g", "--start", start], b"").await;

    for (time, cause) in [("2026", "2h"), ("20261227", "2026-01-31"), ("2026-12-27", "time of day")] {
        let ran = start(time).await;
        assert!(ran.status == 2 && ran.stderr.contains(cause), "{time}: {}", ran.stderr);
    }
    start("0").await;

    assert_eq!(stub.asked()[0].body, r#"{"start":0}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_is_the_same_from_a_variable_and_from_any_file() {
    let stub = Stub::start(|_| Answer::status(400)).await;
    for saved in ["s3cret\rnote\r", " \n\t\r\ns3cret\n"] {
        stub.narad(&["user", "add", "ann", "--password-file", "-"], saved.as_bytes()).await;
        assert_eq!(last_body(&stub)["password"], "s3cret", "{saved:?}");
    }

    let mut add = test_support::clean_env::narad();
    add.args(["--server", stub.address(), "user", "add", "bob"]).env("NARAD_NEW_PASSWORD", "\u{feff}other\r");
    tokio::task::spawn_blocking(move || add.output().unwrap()).await.unwrap();
    let variable = [("NARAD_ADMIN_PASSWORD".to_owned(), "\u{feff}first\r\n".to_owned())];
    let (config, _) =
        narad_server::config::load(&narad_server::config::Overrides::default(), variable).unwrap();

    assert_eq!(last_body(&stub)["password"], "other");
    assert_eq!(config.admin_password.unwrap().expose(), b"first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_carriage_return_alone_ends_a_line_only_in_a_file_without_newlines() {
    for (saved, raw, sent) in [
        ("a\rb\r\rc", &[][..], &["a", "b", "c"][..]),
        ("a\rb\nc\rd", &[], &["a\rb", "c\rd"]),
        ("a\rb\r", &["--raw"], &["a\rb\r"]),
    ] {
        let stub = Stub::start(|_| Answer::status(202)).await;

        stub.narad(&[&["pub", "t", "--lines", "-"], raw].concat(), saved.as_bytes()).await;

        assert_eq!(stub.produced(), sent, "{saved:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_of_utf16_without_a_mark_are_not_stored() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    for (saved, sent) in [
        (utf16("Москва\r\nКиев\r\n"), &[][..]),
        ([&b"first\n"[..], &utf16("appended\r\n")].concat(), &["first"]),
        ([&b"first\n"[..], &utf16("\u{feff}appended\n")].concat(), &["first"]),
    ] {
        let stub = Stub::start(|_| Answer::status(202)).await;

        let ran = stub.narad(&["pub", "t", "--lines", "-"], &saved).await;

        assert!(ran.status == 1 && ran.stderr.contains("UTF-16 without a byte order mark"), "{}", ran.stderr);
        assert_eq!(stub.produced(), sent);
    }
}
