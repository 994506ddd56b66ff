//! The values of the group setting `share.auto.offset.reset`.

use crate::config_value::trim;

/// Where a share group begins in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// At the first record that is at most this many milliseconds old. It is never negative.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses `earliest`, `latest` or `by_duration:PnDTnHnMn.nS` (KIP-1106).
    pub fn parse(text: &str) -> Option<OffsetReset> {
        match trim(text) {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            text => {
                let millis = duration_ms(&text.strip_prefix("by_duration:")?.to_ascii_uppercase())?;
                let millis = i64::try_from(millis.min(i64::MAX.into())).ok()?;
                (millis >= 0).then_some(OffsetReset::ByDuration(millis))
            }
        }
    }
}

/// Parses a duration in ISO 8601 as Java does: the whole and each part may have a sign, and only
/// seconds may have a fraction.
fn duration_ms(text: &str) -> Option<i128> {
    let sign = |text: &str| if text.starts_with('-') { -1 } else { 1 };
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text).strip_prefix('P')?;
    if rest.is_empty() || rest.ends_with('T') {
        return None;
    }
    let mut total = take(&mut rest, 'D')? * 86_400_000;
    if !rest.is_empty() {
        rest = rest.strip_prefix('T')?;
        total += take(&mut rest, 'H')? * 3_600_000 + take(&mut rest, 'M')? * 60_000;
    }
    if !rest.is_empty() {
        let seconds = rest.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
        if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let millis: i128 = format!("{fraction:0<3.3}").parse().ok()?;
        total += i128::from(whole.parse::<i64>().ok()?) * 1000 + sign(whole) * millis;
    }
    Some(sign(text) * total)
}

/// Removes a number and its `unit` from the start of `rest`. The number is 0 if the unit is absent.
fn take(rest: &mut &str, unit: char) -> Option<i128> {
    let Some((number, after)) = rest.split_once(unit) else { return Some(0) };
    *rest = after;
    number.parse::<i64>().ok().map(i128::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_by_java() {
        let parse = |duration| OffsetReset::parse(&format!("by_duration:{duration}"));
        for (duration, millis) in [
            ("P2D", 172_800_000),
            ("p1dt2h3m4.5s", 93_784_500),
            ("PT0,123456789S", 123),
            ("PT1.S", 1000),
            ("PT1H-30M", 1_800_000),
            ("-PT-1.5S", 1500),
            ("PT0S", 0),
        ] {
            assert_eq!(parse(duration), Some(OffsetReset::ByDuration(millis)), "{duration}");
        }
        for duration in
            ["", "P", "PT", "P1DT", "1H", "P1H", "P1W", "PT1M1H", "PT1.5H", "PT.5S", "-P1D", "PT5"]
        {
            assert_eq!(parse(duration), None, "{duration}");
        }
        assert_eq!(OffsetReset::parse(" earliest"), Some(OffsetReset::Earliest));
        assert_eq!(["none", "Latest", "by_duration"].map(OffsetReset::parse), [None; 3]);
    }
}
