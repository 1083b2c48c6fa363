//! Parses and formats durations: `500ms`, `10s`, `1m30s`, `1.5s`, `7d`, `0`. Used in settings, requests and commands.
//!
//! Pure functions that accept any text.

use std::{fmt, panic::catch_unwind, str::FromStr, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::error::ParseError;

/// The longest duration, about 584 years. It can be added to any point in time.
const LONGEST: Duration = Duration::from_nanos(u64::MAX);

/// Parses a duration: one or more numbers with units, added up.
///
/// # Errors
/// A negative duration has its own error, so that a caller may treat it as zero.
pub fn parse(text: &str) -> Result<Duration, ParseError> {
    // humantime 2.4 panics if the parts add up to exactly 2^64 seconds.
    let parsed = catch_unwind(|| humantime::parse_duration(text.strip_prefix('-').unwrap_or(text)));
    match parsed.map_err(|_| ParseError::TooLong)? {
        // `M` would be months, where most people mean minutes.
        Ok(_) if text.contains('M') => Err(ParseError::NotADuration),
        Ok(duration) if text.starts_with('-') && !duration.is_zero() => Err(ParseError::Negative),
        Ok(duration) if duration <= LONGEST => Ok(duration),
        Ok(_) | Err(humantime::DurationError::NumberOverflow) => Err(ParseError::TooLong),
        Err(_) => Err(ParseError::NotADuration),
    }
}

/// Returns whole milliseconds, for sums with Unix times.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Formats milliseconds: `7d`, `8d1h`, `1m30s`, `1s500ms`, `0s`.
pub fn shown(ms: u64) -> String {
    const UNITS: [(u64, &str); 5] =
        [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s"), (1, "ms")];
    let (mut text, mut rest) = (String::new(), ms);
    for (unit, name) in UNITS {
        if rest >= unit {
            text.push_str(&format!("{}{name}", rest / unit));
            rest %= unit;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// A duration in a configuration, written with units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WithUnits(pub Duration);

impl WithUnits {
    /// Creates a duration of this many seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }
}

impl FromStr for WithUnits {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map(Self)
    }
}

impl fmt::Display for WithUnits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, nanos) = (self.0.as_secs(), self.0.subsec_nanos());
        match (seconds, nanos) {
            (0, 0) => f.write_str("0s"),
            (seconds, 0) => write!(f, "{seconds}s"),
            (seconds, nanos) if nanos % 1_000_000 == 0 => {
                write!(f, "{}ms", u128::from(seconds) * 1000 + u128::from(nanos / 1_000_000))
            }
            _ => write!(f, "{}ns", self.0.as_nanos()),
        }
    }
}

impl Serialize for WithUnits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for WithUnits {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl de::Visitor<'_> for Text {
            type Value = WithUnits;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration with units, such as \"10s\"")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<WithUnits, E> {
                text.parse().map_err(E::custom)
            }
            fn visit_i64<E: de::Error>(self, number: i64) -> Result<WithUnits, E> {
                Err(without_unit(number))
            }
            fn visit_u64<E: de::Error>(self, number: u64) -> Result<WithUnits, E> {
                Err(without_unit(number))
            }
            fn visit_f64<E: de::Error>(self, number: f64) -> Result<WithUnits, E> {
                Err(without_unit(number))
            }
        }
        fn without_unit<E: de::Error>(number: impl fmt::Display) -> E {
            E::custom(format_args!(
                "{number} has no unit; write \"{number}s\" for seconds, or \"{number}ms\""
            ))
        }
        // Accept any type, so that a plain number gets the error about the missing unit.
        deserializer.deserialize_any(Text)
    }
}

impl JsonSchema for WithUnits {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": "string", "description": "a duration with units (ns, us, ms, s, m, h, d), such as 10s or 1m30s"})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_notation_is_understood() {
        for (text, millis) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("1m30s", 90_000),
            ("1.5s", 1_500),
            ("0", 0),
            ("0s", 0),
            ("-0", 0),
            ("10 s", 10_000),
            ("1h0.25m", 3_615_000),
            ("7d", 604_800_000),
            ("1d12h", 129_600_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn what_is_no_duration_is_told_apart() {
        for (text, error) in [
            ("", ParseError::NotADuration),
            ("5", ParseError::NotADuration),
            ("1m30", ParseError::NotADuration),
            ("1.5", ParseError::NotADuration),
            ("-5", ParseError::NotADuration),
            ("s", ParseError::NotADuration),
            (".s", ParseError::NotADuration),
            ("1.2.3s", ParseError::NotADuration),
            ("18446744073709551615s1000ms", ParseError::TooLong),
            ("10M", ParseError::NotADuration),
            ("10x", ParseError::NotADuration),
            ("NaNs", ParseError::NotADuration),
            ("-1s", ParseError::Negative),
            ("-9999999999h", ParseError::Negative),
            ("99999999999999999999s", ParseError::TooLong),
            ("9999999999h", ParseError::TooLong),
        ] {
            assert_eq!(parse(text), Err(error), "{text}");
        }
    }

    #[test]
    fn people_get_the_largest_units() {
        let day = 86_400_000;
        let told = [0, 1, 1500, 90_000, 7 * day, 8 * day + 3_600_000, 366 * day].map(shown);
        assert_eq!(told, ["0s", "1ms", "1s500ms", "1m30s", "7d", "8d1h", "366d"]);
    }

    #[test]
    fn what_is_written_is_read_back() {
        for duration in
            [Duration::ZERO, Duration::from_millis(1500), Duration::from_nanos(7), Duration::from_secs(90)]
        {
            assert_eq!(parse(&WithUnits(duration).to_string()), Ok(duration));
        }
    }
}
