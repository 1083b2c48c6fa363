//! Parses points in time: `2026-01-31T09:00:00Z`, `2026-01-31 10:00+01:00`, `1769850000000`. Used in requests and
//! commands.
//!
//! Pure functions that accept any text. They never guess a time zone or a unit.

use std::ops::Range;

use jiff::Timestamp;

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
    /// The text is neither a number nor a date with a time of day and a time zone.
    #[error(
        "not a time from 1970 on, with its time of day and time zone; write it as 2026-01-31T09:00:00Z, 2026-01-31T10:00:00+01:00, or in Unix milliseconds"
    )]
    Malformed,
    /// The number is a Unix time in seconds.
    #[error("{0} looks like seconds; write milliseconds: {0}000")]
    Seconds(i64),
    /// The number is a Unix time in microseconds or nanoseconds.
    #[error("{0} looks like microseconds or nanoseconds; write milliseconds")]
    TooFine(i64),
    /// The number is a date without its hyphens.
    #[error("{0} looks like a date; write it as 2026-01-31T09:00:00Z, or in Unix milliseconds")]
    Date(i64),
}

/// Parses Unix milliseconds, or ISO 8601 with an offset, such as RFC 3339. Returns Unix milliseconds.
///
/// # Errors
/// `Malformed`, and those of [`check`].
pub fn parse(text: &str) -> Result<i64, TimeError> {
    // A URL turns the plus of an offset into a space. In `10 15` and `10:15 30`, it may as well stand for a colon.
    let is_offset = |(before, after): (&str, &str)| {
        before
            .split_once('T')
            .is_some_and(|(_, time)| time.len() > "10:15".len() || time.len() > 2 && after.len() > 2)
    };
    let text = text.trim();
    let text =
        if text.split_once(' ').is_some_and(is_offset) { text.replace(' ', "+") } else { text.to_owned() };
    let unix_ms = match text.parse() {
        Ok(number) => check(number)?,
        Err(_) => text.parse::<Timestamp>().map_err(|_| TimeError::Malformed)?.as_millisecond(),
    };
    if unix_ms >= 0 { Ok(unix_ms) } else { Err(TimeError::Malformed) }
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
            "2023-11-14T22:14:00-00:00",
            "2023-11-14T23:14:00+01:00",
            "2023-11-14T23:14:00 01:00",
            "2023-11-14 23:14:00+0100",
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
        for text in [
            "946684800.5",
            "2023-11-14T22:14:00",
            "2023-11-14",
            "2023-11-14T10 15",
            "2023-11-14T10 15:00",
            "2023-11-14T10:15 30",
            "",
            "-1",
            "1.5",
            "99999999999999999999",
            "01/02/2024 09:00Z",
            "2023-02-30T00:00:00Z",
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
