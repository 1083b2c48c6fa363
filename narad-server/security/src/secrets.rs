//! Masks the secrets in settings and errors before they are shown.

use serde_json::Value;

/// Stands for a secret.
pub const MASK: &str = "********";
/// The key of a secret contains one of these words.
const WORDS: [&str; 8] =
    ["password", "passphrase", "secret", "token", "credential", "authorization", "api_key", "apikey"];

/// Returns a URL, or a list of them, without logins and queries. It may be malformed, and a password may have any character.
pub fn masked_url(url: &str) -> String {
    let mask = |(index, part): (usize, &str)| {
        let has_query = |text: &str| text.contains(['?', '#']);
        let (login, rest) = match part.rsplit_once('@') {
            // Either part can be the secret.
            Some((login, _)) if has_query(login) => return MASK.to_owned(),
            // Without a scheme, only a password makes it a login.
            Some((login, rest)) if index > 0 || login.contains(':') => (format!("{MASK}@"), rest),
            _ => (String::new(), part),
        };
        match rest.split_once(['?', '#']).filter(|_| index > 0) {
            Some((place, _)) => format!("{login}{place}?{MASK}"),
            None => format!("{login}{rest}"),
        }
    };
    url.split("://").enumerate().map(mask).collect::<Vec<_>>().join("://")
}

/// Returns a text with [masks](masked_url) in its URLs.
pub fn masked_text(text: &str) -> String {
    let mask = |word: &str| {
        if !word.contains("://") {
            return word.to_owned();
        }
        let url = word.trim_end_matches(|last: char| last.is_whitespace() || "\"'`:;,.)".contains(last));
        masked_url(url) + word.strip_prefix(url).unwrap_or_default()
    };
    text.split_inclusive(char::is_whitespace).map(mask).collect()
}

/// Returns a setting without its secrets. In the configuration of a plugin, these are the values of keys such as `password`,
/// and all that follows the host of a web address: the path of a webhook is often its only secret.
pub fn masked(setting: Value) -> Value {
    match setting {
        Value::String(text) if text.contains("://") => masked_url(&text).into(),
        other => masked_plugin(other),
    }
}

/// Returns true if a setting or a key with this name holds a secret. A number or a flag, such as `max_tokens`, is none.
pub fn is_secret(name: &str, value: &Value) -> bool {
    let name = name.to_ascii_lowercase().replace('-', "_");
    WORDS.iter().any(|word| name.contains(word))
        && !matches!(value, Value::Null | Value::Bool(_) | Value::Number(_))
}

fn masked_plugin(value: Value) -> Value {
    match value {
        Value::Object(keys) => {
            let mask = |(key, value): (String, Value)| {
                let hides = is_secret(&key, &value);
                (key, if hides { MASK.into() } else { masked_plugin(value) })
            };
            Value::Object(keys.into_iter().map(mask).collect())
        }
        Value::Array(items) => items.into_iter().map(masked_plugin).collect(),
        Value::String(text) if text.contains("://") => without_path(masked_url(&text)).into(),
        other => other,
    }
}

fn without_path(url: String) -> String {
    let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else { return url };
    match rest.split_once('/') {
        Some((host, path)) if !path.is_empty() => format!("{scheme}://{host}/{MASK}"),
        _ => url,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_form_of_a_login_or_a_query_is_shown() {
        for (given, shown) in [
            ("s3://bucket/narad", "s3://bucket/narad"),
            ("s3://id:se/cr@et@bucket/x", "s3://*@bucket/x"),
            ("http://a:1,http://me:p,w@b:2", "http://a:1,http://*@b:2"),
            ("me:pw@host:2379", "*@host:2379"),
            ("https://host/x?sig=pw", "https://host/x?*"),
            ("https://host/x?sig=p@w", "https://*"),
        ] {
            assert_eq!(masked_url(given), shown.replace('*', MASK));
        }
        assert_eq!(
            masked_text("cannot use s3://b?k=pw: is it a@b?"),
            format!("cannot use s3://b?{MASK}: is it a@b?")
        );
    }

    #[test]
    fn the_secrets_of_a_plugin_are_masked_at_any_depth() {
        let given = json!({"name": "x", "url": "https://h/hook/pw", "of": [{"API-Key": "pw", "max_tokens": 3, "user": "u"}]});

        let url = format!("https://h/{MASK}");
        assert_eq!(
            masked(given),
            json!({"name": "x", "url": url, "of": [{"API-Key": MASK, "max_tokens": 3, "user": "u"}]})
        );
    }
}
