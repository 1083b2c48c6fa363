//! Parses points in time: `2026-01-31T09:00:00Z`, `2026-01-31 10:00+01:00`, `1769850000000`. Used in requests and
//! commands.
//!
//! Pure functions that accept any text. They never guess a time zone or a unit.

use std::{ops::Range, time::UNIX_EPOCH};

use super::duration::millis;

/// Unix times in seconds from 1973 on. Read as milliseconds, they would all fall before 1974.
const SECONDS: Range<i64> = 100_000_000..100_000_000_000;
/// Unix times from 2008 to 2100 in microseconds, and in nanoseconds. Round numbers that stand for "the end" lie outside.
const TOO_FINE: [Range<i64>; 2] =
    [1_200_000_000_000_000..4_200_000_000_000_000, 1_200_000_000_000_000_000..4_200_000_000_000_000_000];
/// The dates of this century as digits alone: the day, with hours and minutes, and with seconds.
const DATES: [Range<i64>; 3] =
    [20_000_000..21_000_000, 200_000_000_000..210_000_000_000, 20_000_000_000_000..21_000_000_000_000];

/// Why a text is not a valid time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimeError {
    /// The text is neither a number nor a date with a time of day.
    #[error(
        "not a time from 1970 on; write it as 2026-01-31T09:00:00Z, 2026-01-31T10:00:00+01:00, or in Unix milliseconds"
    )]
    Malformed,
    /// The text does not say in which time zone it is.
    #[error("the time zone is missing; add Z for UTC, or an offset such as +01:00")]
    NoZone,
    /// The number is a Unix time in seconds.
    #[error("{0} looks like seconds; write milliseconds: {0}000")]
    Seconds(i64),
    /// The number is a Unix time in microseconds or nanoseconds.
    #[error("{0} looks like microseconds or nanoseconds; write milliseconds")]
    TooFine(i64),
    /// The number is a date without its hyphens.
    #[error("{0} looks like a date; write it as 2026-01-31T09:00:00Z, or in Unix milliseconds")]
    Date(i64),
    /// The text is a date alone.
    #[error("the time of day and the time zone are missing; write it as 2026-01-31T09:00:00Z")]
    NoTimeOfDay,
}

/// Parses a time, and returns it in Unix milliseconds. Takes Unix milliseconds, RFC 3339, and the forms of ISO 8601 that
/// `date` and databases print: with a space before the time, without seconds, or with an offset such as `+0100`.
///
/// # Errors
/// Those of [`check`]. A time without a zone, and a date alone, have their own errors too.
pub fn parse(text: &str) -> Result<i64, TimeError> {
    let text = text.trim().to_ascii_uppercase().replace(',', ".");
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, "0"));
    if is_digits(whole) && is_digits(fraction) {
        let number = check(whole.parse().map_err(|_| TimeError::Malformed)?)?;
        return if whole == text { Ok(number) } else { Err(TimeError::Malformed) };
    }
    if humantime::parse_rfc3339(&format!("{text}T00:00:00Z")).is_ok() {
        return Err(TimeError::NoTimeOfDay);
    }
    let (date, rest) = text.split_once(['T', ' ']).ok_or(TimeError::Malformed)?;
    let clock_len = rest.find(|c: char| !c.is_ascii_digit() && c != ':' && c != '.').unwrap_or(rest.len());
    let (clock, zone) = rest.split_at_checked(clock_len).ok_or(TimeError::Malformed)?;
    let seconds = if clock.len() == "09:00".len() { ":00" } else { "" };
    let local = humantime::parse_rfc3339(&format!("{date}T{clock}{seconds}Z")).ok();
    let local = local.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).ok_or(TimeError::Malformed)?;
    if zone.is_empty() {
        return Err(TimeError::NoZone);
    }
    let offset = offset_minutes(zone).ok_or(TimeError::Malformed)?;
    Some(millis(local) - offset * 60_000).filter(|ms| *ms >= 0).ok_or(TimeError::Malformed)
}

/// Returns `unix_ms`, unless it is a time in another unit, or a date.
///
/// # Errors
/// `Seconds`, `TooFine`, `Date`.
pub fn check(unix_ms: i64) -> Result<i64, TimeError> {
    let is_in = |ranges: &[Range<i64>]| ranges.iter().any(|range| range.contains(&unix_ms));
    if SECONDS.contains(&unix_ms) {
        Err(TimeError::Seconds(unix_ms))
    } else if is_in(&TOO_FINE) {
        Err(TimeError::TooFine(unix_ms))
    } else if is_in(&DATES) {
        Err(TimeError::Date(unix_ms))
    } else {
        Ok(unix_ms)
    }
}

/// Returns how far a zone is ahead of UTC.
fn offset_minutes(zone: &str) -> Option<i64> {
    let (sign, offset) = match zone.trim_start().split_at_checked(1)? {
        ("Z", "") | ("U", "TC") => return Some(0),
        ("+", offset) => (1, offset),
        ("-", offset) => (-1, offset),
        // In a URL, a plus sign that is not escaped arrives as a space.
        _ => (1, zone.strip_prefix(' ')?),
    };
    let (hours, minutes) = match offset.split_at_checked(2)? {
        (hours, "") => (hours, "00"),
        (hours, minutes) => (hours, minutes.strip_prefix(':').unwrap_or(minutes)),
    };
    let below = |digits: &str, limit: i64| {
        digits.parse().ok().filter(|number: &i64| digits.len() == 2 && is_digits(digits) && *number < limit)
    };
    Some(sign * (below(hours, 24)? * 60 + below(minutes, 60)?))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_write_an_instant_gives_that_instant() {
        for text in [
            "1700000040000",
            "2023-11-14T22:14:00Z",
            "2023-11-14t22:14:00z",
            "2023-11-14T22:14Z",
            "2023-11-14 22:14:00 UTC",
            "2023-11-14T22:14:00-00:00",
            "2023-11-14T23:14:00+01:00",
            "2023-11-14T23:14:00 01:00",
            "2023-11-14 23:14:00 +0100",
            "2023-11-14 23:14:00+01",
            "2023-11-14T23:14:00,000000000+01:00",
            "2023-11-15T03:44:00+05:30",
            "2023-11-14T18:44:00-03:30\r",
        ] {
            assert_eq!(parse(text), Ok(1_700_000_040_000), "{text}");
        }
        assert_eq!(parse("2023-11-14T23:14:00.25+01:00"), Ok(1_700_000_040_250));
        assert_eq!(parse("0"), Ok(0));
    }

    #[test]
    fn nothing_is_guessed() {
        assert_eq!(parse("1700000000"), Err(TimeError::Seconds(1_700_000_000)));
        assert_eq!(parse("946684800.5"), Err(TimeError::Seconds(946_684_800)));
        assert_eq!(parse("2023-11-14T22:14:00"), Err(TimeError::NoZone));
        assert_eq!(parse("2023-11-14"), Err(TimeError::NoTimeOfDay));
        for text in [
            "",
            "-1",
            "1.5",
            "99999999999999999999",
            "01/02/2024 09:00Z",
            "2023-02-30T00:00:00Z",
            "2023-11-14T22:14:00+24:00",
            "2023-11-14T22:14:00+1",
            "2023-11-14T22:14:00+01:",
            "2023-11-14T22:14:00 CET",
            "2023-11-14T22:14:00é",
            "1970-01-01T00:00:00+01:00",
        ] {
            assert_eq!(parse(text), Err(TimeError::Malformed), "{text}");
        }
    }
}
