//! Parses and formats durations: `500ms`, `10s`, `1m30s`, `1.5s`, `7d`, `0`. Used in settings, requests and commands.
//!
//! Pure functions that accept any text.

use std::{fmt, str::FromStr, sync::LazyLock, time::Duration};

use fundu::{CustomDurationParser, CustomTimeUnit, TimeUnit};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::error::ParseError;

/// The longest duration, about 584 years. It can be added to any point in time.
const LONGEST: Duration = Duration::from_nanos(u64::MAX);

/// There is no `M`: it would be months, where most people mean minutes.
const UNIT_NAMES: [(TimeUnit, &[&str]); 10] = [
    (TimeUnit::NanoSecond, &["ns", "nsec", "nanos"]),
    (TimeUnit::MicroSecond, &["us", "µs", "usec"]),
    (TimeUnit::MilliSecond, &["ms", "msec", "millis"]),
    (TimeUnit::Second, &["s", "sec", "secs", "second", "seconds"]),
    (TimeUnit::Minute, &["m", "min", "mins", "minute", "minutes"]),
    (TimeUnit::Hour, &["h", "hr", "hrs", "hour", "hours"]),
    (TimeUnit::Day, &["d", "day", "days"]),
    (TimeUnit::Week, &["w", "wk", "wks", "week", "weeks"]),
    (TimeUnit::Month, &["month", "months"]),
    (TimeUnit::Year, &["y", "yr", "yrs", "year", "years"]),
];

static PARSER: LazyLock<CustomDurationParser<'static>> = LazyLock::new(|| {
    CustomDurationParser::builder()
        .time_units(&UNIT_NAMES.map(|(unit, names)| CustomTimeUnit::with_default(unit, names)))
        .allow_time_unit_delimiter()
        .disable_infinity()
        .parse_multiple(None)
        .build()
});

/// Parses a duration: one or more numbers with units, added up. A number can have any count of decimals, and an
/// exponent.
///
/// # Errors
/// A negative duration has its own error, so that a caller may treat it as zero.
pub fn parse(text: &str) -> Result<Duration, ParseError> {
    let text = text.trim();
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let parsed = PARSER.parse(unsigned).ok().filter(|_| unsigned == "0" || has_all_units(unsigned));
    match parsed.and_then(|duration| Duration::try_from(duration).ok()).ok_or(ParseError::NotADuration)? {
        duration if text.starts_with('-') && !duration.is_zero() => Err(ParseError::Negative),
        duration if duration > LONGEST => Err(ParseError::TooLong),
        duration => Ok(duration),
    }
}

/// Returns true if a unit follows each number. The parser would read one without as seconds.
fn has_all_units(text: &str) -> bool {
    let mut between_units = text.split(char::is_alphabetic).map(str::trim);
    between_units.next_back() == Some("")
        && between_units.all(|number| number.is_empty() || number.parse::<f64>().is_ok())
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
            ("1 hour 30min", 5_400_000),
            ("1.333h", 4_798_800),
            ("0.30000000000000004s", 300),
            ("5e-02s", 50),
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
            ("1 30m", ParseError::NotADuration),
            ("1m-30s", ParseError::NotADuration),
            ("2+3d", ParseError::NotADuration),
            ("1e3", ParseError::NotADuration),
            ("1e3 30m", ParseError::NotADuration),
            ("1e300s", ParseError::TooLong),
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
