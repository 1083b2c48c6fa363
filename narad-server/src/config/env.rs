//! Maps `NARAD_` environment variables to settings, and finds unknown ones.

use figment::value::Value;

use super::{
    AnySection, ConfigError, Source,
    keys::{self, Kind},
    source::Layer,
};

/// The variable with the first user's password. It is read when that user is created.
pub(super) const ADMIN_PASSWORD: &str = "NARAD_ADMIN_PASSWORD";

/// The variable with the secret that the nodes of a cluster share.
pub(super) const CLUSTER_SECRET: &str = "NARAD_CLUSTER_SECRET";

/// The variable with a secret that a node accepts too, while the cluster changes its secret.
pub(super) const CLUSTER_OTHER_SECRET: &str = "NARAD_CLUSTER_OTHER_SECRET";

/// The variable with the password of `cluster.etcd_user`.
pub(super) const ETCD_PASSWORD: &str = "NARAD_CLUSTER_ETCD_PASSWORD";

/// The variable with the secret from which those of access keys are made.
pub(super) const ACCESS_KEY_SECRET: &str = "NARAD_ACCESS_KEY_SECRET";

/// The variables with secrets. No layer holds their values.
pub(super) const SECRETS: [&str; 5] =
    [ADMIN_PASSWORD, CLUSTER_SECRET, CLUSTER_OTHER_SECRET, ETCD_PASSWORD, ACCESS_KEY_SECRET];

/// Variables that belong to other programs of this project or to plugins.
const NOT_SETTINGS: [&str; 9] = [
    "NARAD_ADDR",
    "NARAD_AEAD_KEYS",
    "NARAD_CA_FILE",
    "NARAD_CLIENT_CERT",
    "NARAD_CONTEXT",
    "NARAD_NEW_PASSWORD",
    "NARAD_PASS",
    "NARAD_TOKEN",
    "NARAD_USER",
];

/// Settings whose variable does not follow the naming rule.
const NAMED: [(&str, &str); 1] = [("storage.data_dir", "NARAD_DATA_DIR")];

/// Returns the settings in `variables`, and the names of unknown `NARAD_` variables. An unknown variable with the
/// prefix of a section is an error and goes into `errors`.
pub(super) fn layer(
    variables: impl IntoIterator<Item = (String, String)>,
    front_ends: &[AnySection],
    errors: &mut Vec<ConfigError>,
) -> (Layer, Vec<String>) {
    let known = keys::all(front_ends);
    let by_variable: Vec<(String, &String, Kind)> =
        known.iter().map(|(key, kind)| (variable_of(key), key, *kind)).collect();
    let sections = keys::sections(&known);
    let in_section = |name: &str| {
        let rest = name.strip_prefix("NARAD_").unwrap_or_default();
        // Releases without these sections ignored such variables, and Kubernetes sets some for a service `narad-cluster`.
        let is_later =
            |section: &str| section == "cluster" || front_ends.iter().any(|one| one.name == section);
        sections.iter().filter(|section| !is_later(section)).any(|section| {
            rest.strip_prefix(&section.to_uppercase()).is_some_and(|rest| rest.starts_with('_'))
        })
    };

    let (mut layer, mut strangers) = (Layer::new(), Vec::new());
    for (name, text) in variables {
        if !name.starts_with("NARAD_") || SECRETS.iter().chain(&NOT_SETTINGS).any(|other| *other == name) {
            continue;
        }
        match by_variable.iter().find(|(variable, ..)| *variable == name) {
            Some((_, key, kind)) => {
                layer.insert((*key).clone(), (value(&text, *kind), Source::Environment(name)));
            }
            None if in_section(&name) => {
                let hint = unknown(&name, &by_variable);
                errors.push(ConfigError::UnknownVariable { name, hint });
            }
            None => strangers.push(name),
        }
    }
    (layer, strangers)
}

/// Returns the variable of a setting.
pub(super) fn variable_of(key: &str) -> String {
    match NAMED.iter().find(|(named, _)| *named == key) {
        Some((_, variable)) => (*variable).to_owned(),
        None => by_rule(key),
    }
}

fn by_rule(key: &str) -> String {
    format!("NARAD_{}", key.replace('.', "_").to_uppercase())
}

fn unknown(name: &str, by_variable: &[(String, &String, Kind)]) -> String {
    let named =
        NAMED.iter().find(|(key, _)| by_rule(key) == name).map(|(_, variable)| (*variable).to_owned());
    let upper = name.to_uppercase();
    let nearest = || keys::nearest(&upper, by_variable.iter().map(|(variable, ..)| variable.as_str()));
    keys::did_you_mean(named.or_else(nearest))
}

/// Parses a value. Invalid JSON stays text, and the setting's type then rejects it.
fn value(text: &str, kind: Kind) -> Value {
    let is_json = kind == Kind::Json || (kind == Kind::Plugin && text.trim_start().starts_with('{'));
    let json = if is_json { serde_json::from_str(text).ok() } else { None };
    json.unwrap_or_else(|| Value::from(text))
}
