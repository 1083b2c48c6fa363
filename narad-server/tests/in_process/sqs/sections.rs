//! The section of a front end in the configuration.

use narad_server::{
    broker::front_end::{Section, SectionError},
    config::{Overrides, load},
    serve::Builder,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use test_support::clean_env::narad;

#[test]
fn a_section_has_keys_in_the_file_variables_and_a_flag() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("narad.toml");
    std::fs::write(&file, "[sqs]\naddr = ':1'\nmax_connections = 7\n").unwrap();

    let mut show = narad();
    show.args(["config", "show", "--json", "--sqs-addr", "127.0.0.1:3", "--config"]).arg(&file);
    let shown = show.env("NARAD_SQS_ADDR", ":2").env("NARAD_SQS_TLS_KEY_FILE", "key.pem").output().unwrap();

    let settings = String::from_utf8(shown.stdout).unwrap();
    let settings: Vec<Value> = settings.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of = |key: &str| {
        settings.iter().find(|one| one["key"] == key).map(|one| json!([one["value"], one["layer"]]))
    };
    assert_eq!(of("sqs.addr"), Some(json!(["127.0.0.1:3", "flag"])));
    assert_eq!(of("sqs.tls_key_file"), Some(json!(["key.pem", "environment"])));
    assert_eq!(of("sqs.max_connections"), Some(json!([7, "file"])));
}

#[test]
fn a_bad_setting_of_a_section_is_named() {
    let wrong = load(&Overrides::default(), [("NARAD_SQS_MAX_CONNECTIONS".to_owned(), "many".to_owned())]);
    let checked = narad()
        .args(["config", "check", "--sqs-addr", ":1"])
        .env("NARAD_SQS_TLS_KEY_FILE", "key.pem")
        .output()
        .unwrap();

    assert!(wrong.unwrap_err().to_string().contains("sqs.max_connections"));
    assert!(
        !checked.status.success() && String::from_utf8(checked.stderr).unwrap().contains("sqs.tls_cert_file")
    );
}

/// The section of a front end that another crate has.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Second {
    is_on: bool,
}

impl Section for Second {
    const NAME: &'static str = "second";
    type FrontEnd = narad_sqs::Sqs;

    fn front_end(self) -> Result<Option<Self::FrontEnd>, SectionError> {
        Ok(self.is_on.then(crate::sqs::support::front_end))
    }
}

#[tokio::test]
async fn a_front_end_listens_only_if_its_section_says_so() {
    for (is_on, names) in [(false, &["http"][..]), (true, &["http", "sqs"])] {
        let dir = tempfile::tempdir().unwrap();
        let addr = Some("127.0.0.1:0".to_owned());
        let mut config = load(
            &Overrides { dev: true, addr, data_dir: Some(dir.path().into()), ..Overrides::default() },
            [],
        )
        .unwrap()
        .0;
        config.front_ends.insert("second".to_owned(), json!({ "is_on": is_on }));

        let server = Builder::new().unwrap().section::<Second>().start(config).await.unwrap();

        assert_eq!(Vec::from_iter(server.front_ends().map(|(name, _)| name)), names);
        server.shutdown().await.unwrap();
    }
}
