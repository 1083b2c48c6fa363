//! The two settings of a share group. They lie in the own table of its name, so they can be set before it exists.

use std::time::Duration;

use kafka_protocol::ResponseError;
use narad_broker::{BrokerError, GroupStart, LONGEST_LEASE, SHORTEST_LEASE, Session, Topic};

use super::name::Name;
use crate::fault::{Fault, Result};

pub(crate) const RESET: &str = "share.auto.offset.reset";
pub(crate) const LOCK: &str = "share.record.lock.duration.ms";

/// No message is older than this time in 2001. The broker would take some earlier times for seconds or dates.
const BEFORE_ALL_MS: i64 = 1_000_000_000_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Reset {
    #[default]
    Latest,
    Earliest,
    /// This long before the group is created.
    Back(Duration),
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GroupSettings {
    reset: Reset,
    /// `None` for the visibility timeout of each topic.
    pub(super) lock: Option<Duration>,
}

impl GroupSettings {
    pub(super) async fn load(session: &Session, name: &Name) -> Result<Self, BrokerError> {
        let table = session.own_table(&name.coordinated()).await?;
        Ok(Self {
            reset: table.get(RESET).and_then(|value| parse_reset(value)).unwrap_or_default(),
            lock: table.get(LOCK).and_then(|value| parse_lock(value)),
        })
    }

    /// Returns where the group begins in a topic that gets it at `now_ms`.
    pub(super) fn start(self, now_ms: i64) -> GroupStart {
        match self.reset {
            Reset::Latest => GroupStart::Latest,
            Reset::Earliest => GroupStart::Earliest,
            Reset::Back(time) => i64::try_from(time.as_millis())
                .ok()
                .and_then(|millis| now_ms.checked_sub(millis))
                .filter(|start| *start >= BEFORE_ALL_MS)
                .map_or(GroupStart::Earliest, GroupStart::At),
        }
    }

    /// Returns how long the group's leases in `topic` last.
    pub(super) fn lock_in(self, topic: &Topic) -> Duration {
        self.lock.unwrap_or(Duration::from_millis(topic.settings.visibility_timeout_ms))
    }
}

/// Checks a change of a setting. A change without a value restores the default.
pub(crate) fn check(key: &str, value: Option<&str>) -> Result<()> {
    let reason = match (key, value) {
        (RESET, Some(value)) if parse_reset(value).is_none() => {
            format!("{RESET} is latest, earliest, or a time such as by_duration:PT1H; not \"{value}\"")
        }
        (LOCK, Some(value)) if parse_lock(value).is_none() => {
            let [least, most] = [SHORTEST_LEASE, LONGEST_LEASE].map(|length| length.as_millis());
            format!("{LOCK} is {least} to {most}; not \"{value}\"")
        }
        (RESET | LOCK, _) => return Ok(()),
        _ => format!("a group has only the settings {RESET} and {LOCK}; not {key}"),
    };
    Err(Fault::new(ResponseError::InvalidConfig, reason))
}

fn parse_lock(value: &str) -> Option<Duration> {
    let length = Duration::from_millis(value.trim().parse().ok()?);
    (SHORTEST_LEASE..=LONGEST_LEASE).contains(&length).then_some(length)
}

fn parse_reset(value: &str) -> Option<Reset> {
    match value.trim() {
        "latest" => Some(Reset::Latest),
        "earliest" => Some(Reset::Earliest),
        other => parse_duration(other.strip_prefix("by_duration:")?).map(Reset::Back),
    }
}

/// Reads `PnDTnHnMn.nS` of ISO 8601, as Java's `Duration` does, but without signs.
fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let parts = text.strip_prefix('P').filter(|parts| parts.ends_with(['D', 'H', 'M', 'S']))?;
    let (mut date, mut time) = parts.split_once('T').unwrap_or((parts, ""));
    let mut seconds = 0.0;
    let mut take = |rest: &mut &str, unit: char, length: f64| {
        let Some((number, after)) = rest.split_once(unit) else { return true };
        let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.' && unit == 'S');
        *rest = after;
        is_plain && number.parse().map(|number: f64| seconds += number * length).is_ok()
    };
    let is_valid = take(&mut date, 'D', 86_400.0)
        && take(&mut time, 'H', 3600.0)
        && take(&mut time, 'M', 60.0)
        && take(&mut time, 'S', 1.0);
    Duration::try_from_secs_f64(seconds).ok().filter(|_| is_valid && date.is_empty() && time.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ka_64_a_duration_is_read_as_java_reads_it() {
        for (text, millis) in
            [("PT0S", 0), ("pt1.5s", 1500), ("P2D", 172_800_000), ("P1DT1H1M1S", 90_061_000)]
        {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "P", "PT", "P1DT", "1H", "P1H", "P1M", "PT-1H", "PT1.5H", "PT1S1M", "PTS", "PT1e3S"]
        {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn ka_64_a_start_before_all_messages_is_the_earliest() {
        let now_ms = 1_800_000_000_000;
        let start = |days: u64| {
            GroupSettings { reset: Reset::Back(Duration::from_secs(days * 86_400)), lock: None }.start(now_ms)
        };

        assert_eq!(start(1), GroupStart::At(now_ms - 86_400_000));
        assert_eq!(start(20_000), GroupStart::Earliest);
        assert_eq!(start(u64::MAX / 86_400), GroupStart::Earliest);
    }
}
