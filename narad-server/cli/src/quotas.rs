//! Command-line options for the quotas of topics and users, and their display.

use clap::Args;
use narad_core::units::size::{self, WithUnits};
use serde::Serialize;
use serde_json::{Map, Value};

/// The quotas that both topics and users have. 0 removes one.
#[derive(Debug, Default, Args, Serialize)]
pub(crate) struct Quotas {
    /// Maximum bytes per second, such as 10MiB; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes_per_second: Option<u64>,
    /// Maximum messages per second; 0 for no limit
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_messages_per_second: Option<u64>,
    /// Maximum bytes stored, such as 10GiB; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
}

/// The limits of a user. The rates apply to all topics together, and the storage limit to the topics that it owns.
#[derive(Debug, Default, Args, Serialize)]
pub(crate) struct UserLimits {
    #[command(flatten)]
    #[serde(flatten)]
    quotas: Quotas,
    /// Maximum number of topics that the user owns; 0 for no limit
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_topics: Option<u64>,
}

fn bytes(text: &str) -> Result<u64, String> {
    size::parse(text).map_err(|error| error.to_string())
}

/// Describes the quotas in `fields`, an object from the broker's response. Returns `None` if there are none.
pub(crate) fn text(fields: &Map<String, Value>) -> Option<String> {
    let number = |name: &str| fields.get(name)?.as_u64().filter(|number| *number > 0);
    let quotas = [
        number("max_bytes_per_second").map(|bytes| format!("{}/s", WithUnits(bytes))),
        number("max_messages_per_second").map(|messages| format!("{messages} messages/s")),
        number("max_bytes").map(|bytes| format!("{} stored", WithUnits(bytes))),
        number("max_topics").map(|topics| format!("{topics} topics")),
    ];
    let quotas: Vec<String> = quotas.into_iter().flatten().collect();
    (!quotas.is_empty()).then(|| quotas.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn quotas_are_for_people() {
        let of = |fields: Value| text(fields.as_object().unwrap());
        assert_eq!(of(json!({"max_in_flight_per_partition": 5, "max_bytes": 0})), None);
        let all = json!({"max_bytes_per_second": 1 << 20, "max_messages_per_second": 5, "max_bytes": 1000, "max_topics": 2});
        assert_eq!(of(all).unwrap(), "1MiB/s, 5 messages/s, 1000B stored, 2 topics");
    }
}
