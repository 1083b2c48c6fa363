//! The audit log: records each change with its caller, address and outcome. It never contains passwords, tokens or
//! plugin options, which can be secret.

use std::{net::IpAddr, time::Duration};

use narad_meta::GivenSettings;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::{Caller, quotas::Bucket};

/// The maximum length of a name, an error, or the details of a refused change, in bytes. Clients can send text of any
/// length.
const MAX_TEXT: usize = 512;
/// How many refused changes the audit topic gets in a second.
const REFUSALS_PER_SECOND: u64 = 10;

/// Limits the refused changes in the audit topic. Otherwise a user without grants could fill the disk with them.
#[derive(Debug)]
pub struct RefusalLimit(Option<Bucket>);

impl Default for RefusalLimit {
    fn default() -> Self {
        Self(Bucket::new(REFUSALS_PER_SECOND))
    }
}

impl RefusalLimit {
    /// Returns true if the topic may get another refusal at the monotonic time `now`, and counts it.
    pub fn admits(&self, now: Duration) -> bool {
        let open = self.0.as_ref().filter(|bucket| bucket.time_until_available(now).is_zero());
        open.inspect(|bucket| bucket.take(1, now)).is_some()
    }
}

/// A change that a caller asks for.
#[derive(Debug, Serialize)]
pub struct Change {
    action: &'static str,
    name: String,
    #[serde(skip_serializing_if = "Map::is_empty")]
    details: Map<String, Value>,
}

/// A change and its outcome, as written to the audit topic.
#[derive(Serialize)]
struct Line<'a> {
    time: i64,
    #[serde(flatten)]
    change: Change,
    /// Null while security is off.
    user: Option<&'a str>,
    address: IpAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl Change {
    /// Describes an `action`, such as `topic.delete`, on the topic or user `name`.
    pub fn new(action: &'static str, name: &str) -> Self {
        Self { action, name: shortened(name).to_owned(), details: Map::new() }
    }

    /// Adds a detail, unless it is null.
    #[must_use]
    pub fn with(self, name: &str, value: impl Serialize) -> Self {
        self.with_fields(json!({ name: value }))
    }

    /// Adds each field of a struct as a detail, unless it is null.
    #[must_use]
    pub fn with_fields(mut self, fields: impl Serialize) -> Self {
        if let Ok(Value::Object(fields)) = serde_json::to_value(fields) {
            self.details.extend(fields.into_iter().filter(|(_, value)| !value.is_null()));
        }
        self
    }

    /// Adds the settings of a topic. For plugins, it adds only the names.
    #[must_use]
    pub fn with_settings(self, settings: &GivenSettings) -> Self {
        let name = |plugin: &Value| plugin.get("name").unwrap_or(plugin).as_str().into();
        let (codec, retention) = (settings.codec.as_ref().map(name), settings.retention.as_ref().map(name));
        self.with_fields(GivenSettings { codec, retention, ..settings.clone() })
    }

    /// Writes the change to the log, with the `error` if it was refused. Returns the JSON for the audit topic.
    pub fn log(mut self, unix_ms: i64, caller: &Caller, address: IpAddr, error: Option<&str>) -> Vec<u8> {
        let (user, error) = (caller.name().map(|name| &**name), error.map(shortened));
        let details = json!(self.details).to_string();
        if error.is_some() && details.len() > MAX_TEXT {
            self.details.clear();
        }
        let details = (!self.details.is_empty()).then_some(details);
        tracing::info!(action = self.action, name = self.name, details, user, %address, error, "audit");
        serde_json::to_vec(&Line { time: unix_ms, change: self, user, address, error }).unwrap_or_default()
    }
}

pub(crate) fn shortened(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(MAX_TEXT)).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_refusals_pass_in_each_second() {
        let limit = RefusalLimit::default();
        let admitted = |second| (0..100).filter(|_| limit.admits(Duration::from_secs(second))).count();

        assert_eq!([admitted(5), admitted(5), admitted(6)], [10, 0, 10]);
    }
}
