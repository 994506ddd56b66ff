//! Reads and writes points in time, which Kafka counts in milliseconds since 1970.

use std::sync::LazyLock;

use regex::Regex;
use ringlog_client::wall_ms;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const UNITS: [(&str, i64); 4] =
    [("s", 1000), ("m", MINUTE_MS), ("h", 60 * MINUTE_MS), ("d", DAY_MS)];
/// The years that can be written and read.
const YEARS: std::ops::RangeInclusive<i64> = 1970..=9999;

/// RFC 3339, in which the zone, the seconds and the whole time of day may be left out.
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let time = r"([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(?:\.(\d{1,9}))?)?";
    let zone = r"Z|([+-])([01]\d|2[0-3]):([0-5]\d)";
    let date = format!(r"(?-u)^(\d{{4}})-(\d\d)-(\d\d)(?:[T ]{time}(?:{zone})?)?$");
    Regex::new(&date).expect("the pattern is valid")
});

/// The days from 1970 to the first day of a month. Month 13 is January of the next year.
fn days_before(year: i64, month: i64) -> i64 {
    /// The days from 1 March of the year 0 to 1 January 1970.
    const DAYS_TO_1970: i64 = 719_468;
    // Years begin in March here, so that the leap day is their last. 5 months have 153 days.
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 - DAYS_TO_1970
}

fn parse_date(text: &str) -> Option<i64> {
    let parts = DATE.captures(text)?;
    let part = |index| parts.get(index).map_or("", |part| part.as_str());
    let number = |index| part(index).parse::<i64>().unwrap_or(0);
    let (year, month, day) = (number(1), number(2), number(3));
    let first = days_before(year, month);
    let days = 1..=days_before(year, month + 1) - first;
    if !YEARS.contains(&year) || !(1..=12).contains(&month) || !days.contains(&day) {
        return None;
    }
    let milliseconds: i64 = format!("{:0<3.3}", part(7)).parse().ok()?;
    let zone = (number(9) * 60 + number(10)) * if part(8) == "-" { -1 } else { 1 };
    let minutes = number(4) * 60 + number(5) - zone;
    Some((first + day - 1) * DAY_MS + minutes * MINUTE_MS + number(6) * 1000 + milliseconds)
}

/// Reads a date with an optional time and zone, a duration before now such as `15m`, or
/// milliseconds since 1970. A date without a zone is in UTC.
///
/// # Errors
/// The text has none of these forms.
pub fn parse(text: &str) -> Result<i64, String> {
    let ago = UNITS.iter().find_map(|(name, unit)| {
        let count: u32 = text.strip_suffix(name)?.parse().ok()?;
        Some(wall_ms() - i64::from(count) * unit)
    });
    let time = ago.or(text.parse().ok().filter(|ms| *ms >= 0)).or_else(|| parse_date(text));
    time.ok_or_else(|| {
        "expected a time such as 2026-12-24T18:00:00Z, a duration before now such as 90s, 15m, 2h \
         or 7d, or milliseconds since 1970"
            .into()
    })
}

/// Writes a time in UTC, as in `2026-12-24T18:00:00.000Z`. A time that is no date stays a number.
pub fn format(time: i64) -> String {
    let (days, rest) = (time / DAY_MS, time % DAY_MS);
    if time < 0 || days >= days_before(YEARS.end() + 1, 1) {
        return time.to_string();
    }
    let mut year = YEARS.start() + days / 365;
    while days_before(year, 1) > days {
        year -= 1;
    }
    let month = (1..=12).rfind(|month| days_before(year, *month) <= days).unwrap_or(1);
    let (day, minutes) = (days - days_before(year, month) + 1, rest / MINUTE_MS);
    let (hour, minute, second) = (minutes / 60, minutes % 60, rest / 1000 % 60);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", rest % 1000)
}
