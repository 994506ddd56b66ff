//! Reads and writes points in time, which Kafka counts in milliseconds since 1970.

use std::sync::LazyLock;

use anyhow::Context;
use chrono::{DateTime, Datelike, SecondsFormat};
use regex::Regex;
use ringlog_client::wall_ms;

/// The years that can be written and read.
const YEARS: std::ops::RangeInclusive<i32> = 1970..=9999;

/// RFC 3339, in which the zone, the seconds and the whole time of day may be left out.
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let time = r"(?<minute>\d\d:\d\d)(?<second>:[0-5]\d(?:\.\d{1,9})?)?(?<zone>Z|[+-]\d\d:\d\d)?";
    let date = format!(r"(?-u)^(?<day>\d{{4}}-\d\d-\d\d)(?:[T ]{time})?$");
    Regex::new(&date).expect("the pattern is valid")
});

fn parse_date(text: &str) -> Option<i64> {
    let parts = DATE.captures(text)?;
    let part = |name, default| parts.name(name).map_or(default, |part| part.as_str());
    let time = [part("minute", "00:00"), part("second", ":00"), part("zone", "Z")].concat();
    let date = DateTime::parse_from_rfc3339(&format!("{}T{time}", &parts["day"])).ok()?;
    YEARS.contains(&date.year()).then(|| date.timestamp_millis())
}

fn parse_duration_ms(text: &str) -> Option<i64> {
    // To humantime, `5M` is five months, and most who write it mean minutes.
    let duration = humantime::parse_duration(text).ok().filter(|_| !text.contains('M'))?;
    duration.as_millis().try_into().ok()
}

/// Reads a duration such as `2m`, or a number of seconds.
pub(crate) fn parse_seconds(text: &str) -> anyhow::Result<u32> {
    let whole = parse_duration_ms(text).filter(|ms| ms % 1000 == 0);
    let seconds = whole.and_then(|ms| u32::try_from(ms / 1000).ok());
    seconds.or(text.parse().ok()).context("expected seconds, or a duration such as 90s, 15m or 2h")
}

/// As milliseconds, a smaller number lies before March 1973. It is far more likely a date such as
/// 20261224, or a time in seconds.
const MS_MIN: i64 = 100_000_000_000;

/// Reads a date with an optional time and zone, a duration before now such as `15m`, or
/// milliseconds since 1970. A date without a zone is in UTC.
///
/// # Errors
/// The text has none of these forms.
pub fn parse(text: &str) -> anyhow::Result<i64> {
    let ago = parse_duration_ms(text).map(|duration| wall_ms() - duration);
    let ms = text.parse().ok().filter(|ms| *ms == 0 || *ms >= MS_MIN);
    let time = ms.or(ago).or_else(|| parse_date(text));
    time.context(
        "expected a time such as 2026-12-24T18:00:00Z, a duration before now such as 90s, 15m, 2h \
         or 7d, or milliseconds since 1970 with at least 12 digits",
    )
}

/// Writes a time in UTC, as in `2026-12-24T18:00:00.000Z`. A time that is no date stays a number.
pub fn format(time: i64) -> String {
    match DateTime::from_timestamp_millis(time).filter(|date| YEARS.contains(&date.year())) {
        Some(date) => date.to_rfc3339_opts(SecondsFormat::Millis, true),
        None => time.to_string(),
    }
}
