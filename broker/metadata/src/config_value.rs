//! Config value types: validation, error messages and canonical form, all as in Kafka.
//!
//! The behaviour was observed by calling `ConfigDef` of Kafka 4.3.1. Invariant: a value that passed
//! [`check_value`] has a `normal` form.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use crate::InvalidSetting;

/// The maximum length of a setting's value in bytes. It is Kafka's limit, and lets the value fit
/// into a string of every protocol version.
pub const VALUE_BYTES_MAX: usize = i16::MAX as usize;
/// Largest 32-bit number.
pub const INT_MAX: i32 = i32::MAX;
/// Largest 64-bit number.
pub const LONG_MAX: i64 = i64::MAX;
/// [`LONG_MAX`] as text.
pub const LONG_MAX_TEXT: &str = "9223372036854775807";
/// Valid values of `cleanup.policy`.
pub const POLICIES: &[&str] = &["compact", "delete"];
/// Valid values of `compression.type`.
pub const CODECS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
/// Valid values of `message.timestamp.type`.
pub const TIMESTAMPS: &[&str] = &["CreateTime", "LogAppendTime"];
/// Valid values of `ringlog.validation`.
pub const VALIDATIONS: &[&str] = &["records", "header"];
/// Valid values of `ringlog.durability`.
pub const DURABILITIES: &[&str] = &["written", "synced"];

/// The type and valid values of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ConfigType {
    /// A 32-bit integer between these inclusive bounds.
    Int(i32, i32),
    /// A 64-bit integer between these inclusive bounds.
    Long(i64, i64),
    /// `compression.gzip.level`: 1 to 9, or -1.
    GzipLevel,
    /// A number from 0 to 1.
    Ratio,
    /// true or false.
    Boolean,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A comma-separated list of these words, which may be empty.
    Words(&'static [&'static str]),
    /// `*`, or partition:broker pairs.
    ThrottledReplicas,
    /// Any floating-point number.
    Double,
    /// Any string.
    Text,
    /// A comma-separated list of any strings.
    List,
    /// A 16-bit integer.
    Short,
    /// The name of a Java class; it is not looked up.
    Class,
    /// A secret: DescribeConfigs never shows it.
    Password,
    /// Pairs of IP address and number of connections; see [`parse_overrides`].
    AddressLimits,
}

/// Trims like Java's `String.trim`: characters up to U+0020, and no others.
pub fn trim(value: &str) -> &str {
    value.trim_matches(|character| character <= ' ')
}

/// Whether `value` is "true", ignoring case and surrounding whitespace.
pub fn is_true(value: &str) -> bool {
    trim(value).eq_ignore_ascii_case("true")
}

/// Says what has become of a value that a stored metadata log may hold, but that cannot be set.
pub fn retired(name: &str, value: &str) -> Option<&'static str> {
    let effect = "`memory` is retired, and counts as `written`. Remove this setting";
    (name == "ringlog.durability" && trim(value) == "memory").then_some(effect)
}

/// Validates a value of the setting `name`. The error is a message for the user.
pub fn check_value(name: &str, kind: ConfigType, value: &str) -> Result<(), InvalidSetting> {
    let refuse = |value: &str, why: &str| Err(InvalidSetting::value(name, value, why));
    let trimmed = trim(value);
    match kind {
        ConfigType::Int(low, high) => match trimmed.parse::<i32>() {
            Err(_) => refuse(value, "Not a number of type INT"),
            Ok(number) => check_bounds(name, number.into(), low.into(), high.into()),
        },
        ConfigType::Long(low, high) => match trimmed.parse::<i64>() {
            Err(_) => refuse(value, "Not a number of type LONG"),
            Ok(number) => check_bounds(name, number, low, high),
        },
        ConfigType::GzipLevel => match trimmed.parse::<i32>() {
            Err(_) => refuse(value, "Not a number of type INT"),
            Ok(-1 | 1..=9) => Ok(()),
            Ok(level) => refuse(&level.to_string(), "Value must be between 1 and 9 or equal to -1"),
        },
        ConfigType::Ratio => check_ratio(name, trimmed),
        ConfigType::Double => match parse_double(trimmed) {
            None => refuse(value, "Not a number of type DOUBLE"),
            Some(_) => Ok(()),
        },
        ConfigType::Short if trimmed.parse::<i16>().is_ok() => Ok(()),
        ConfigType::Short => refuse(value, "Not a number of type SHORT"),
        ConfigType::AddressLimits => {
            parse_overrides(value).map(drop).map_err(|why| InvalidSetting::value(name, value, why))
        }
        ConfigType::Text | ConfigType::List | ConfigType::Class | ConfigType::Password => Ok(()),
        ConfigType::Boolean if is_true(value) || trimmed.eq_ignore_ascii_case("false") => Ok(()),
        ConfigType::Boolean => refuse(value, "Expected value to be either true or false"),
        ConfigType::Word(words) if words.contains(&trimmed) => Ok(()),
        ConfigType::Word(words) => {
            refuse(trimmed, &format!("String must be one of: {}", words.join(", ")))
        }
        ConfigType::Words(words) => check_words(name, words, trimmed),
        ConfigType::ThrottledReplicas => check_throttled_replicas(trimmed).or_else(|parts| {
            let form = "the literal '*' or a list of replicas in the following format: \
                        [partitionId]:[brokerId],[partitionId]:[brokerId],...";
            refuse(&format!("[{}]", parts.join(", ")), &format!("{name} must be {form}"))
        }),
    }
}

/// Checks a value against [`VALUE_BYTES_MAX`]. The error is a message for the user.
pub fn check_size(value: &str) -> Result<(), InvalidSetting> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(InvalidSetting(format!(
            "The configuration value cannot be added because it exceeds the maximum value \
             size of {VALUE_BYTES_MAX} bytes."
        )));
    }
    Ok(())
}

/// Parses `max.connections.per.ip.overrides`, such as `127.0.0.1:200,::1:5`. The last colon of each
/// item separates the address from the limit.
///
/// # Errors
/// Returns a message that quotes the invalid item. Host names are not resolved, so they are
/// invalid.
pub fn parse_overrides(text: &str) -> Result<HashMap<IpAddr, usize>, InvalidSetting> {
    let expected = "expected addresses with limits, such as 127.0.0.1:200,10.0.0.7:5";
    let mut found = HashMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let invalid = || InvalidSetting(format!("{expected}, found {part:?}"));
        let (address, most) = part.rsplit_once(':').ok_or_else(invalid)?;
        let address = address.trim_matches(['[', ']']);
        let parsed = address.parse::<IpAddr>().ok().zip(most.parse().ok());
        let (address, most) = parsed.ok_or_else(invalid)?;
        found.insert(address.to_canonical(), most);
    }
    Ok(found)
}

fn check_bounds(name: &str, number: i64, low: i64, high: i64) -> Result<(), InvalidSetting> {
    if number < low {
        Err(InvalidSetting::value(name, number, format!("Value must be at least {low}")))
    } else if number > high {
        Err(InvalidSetting::value(name, number, format!("Value must be no more than {high}")))
    } else {
        Ok(())
    }
}

/// Checks a ratio from 0 to 1.
fn check_ratio(name: &str, text: &str) -> Result<(), InvalidSetting> {
    const NO_NUMBER: &str = "Not a number of type DOUBLE";
    let ratio = parse_double(text).ok_or_else(|| InvalidSetting::value(name, text, NO_NUMBER))?;
    if ratio < 0.0 {
        Err(InvalidSetting::value(name, java_double(ratio), "Value must be at least 0"))
    } else if ratio > 1.0 {
        Err(InvalidSetting::value(name, java_double(ratio), "Value must be no more than 1"))
    } else if ratio.is_nan() {
        // Kafka accepts NaN, but the value would be unusable.
        Err(InvalidSetting::value(name, text, NO_NUMBER))
    } else {
        Ok(())
    }
}

fn check_words(name: &str, words: &[&str], text: &str) -> Result<(), InvalidSetting> {
    if text.is_empty() {
        return Ok(());
    }
    for word in text.split(',').map(trim) {
        if word.is_empty() {
            return Err(InvalidSetting(format!(
                "Configuration '{name}' values must not be empty."
            )));
        }
        if !words.contains(&word) {
            let why = format!("String must be one of: {}", words.join(", "));
            return Err(InvalidSetting::value(name, word, why));
        }
    }
    Ok(())
}

fn check_throttled_replicas(text: &str) -> Result<(), Vec<&str>> {
    let number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts: Vec<&str> = text.trim_end_matches(',').split(',').map(trim).collect();
    let pair = |part: &&str| {
        part.split_once(':').is_some_and(|(left, right)| number(left) && number(right))
    };
    if text.is_empty() || text == "*" || parts.iter().all(pair) { Ok(()) } else { Err(parts) }
}

/// Parses a number as Java does: `Infinity` and `NaN` have only these spellings, and `1d` is 1. The
/// hexadecimal form is not supported.
fn parse_double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let decimal = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let is_decimal = decimal.bytes().all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b));
    decimal.parse().ok().filter(|_| is_decimal)
}

/// A number as Java writes it: `0.5`, `2.0`, `1.0E-4`, `Infinity`.
fn java_double(number: f64) -> String {
    let size = number.abs();
    if size.is_infinite() {
        return if number > 0.0 { "Infinity" } else { "-Infinity" }.into();
    }
    if number == 0.0 || (1e-3..1e7).contains(&size) || number.is_nan() {
        return format!("{number:?}");
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let point = if digits.contains('.') { "" } else { ".0" };
    format!("{digits}{point}E{exponent}")
}

impl ConfigType {
    /// The number that represents this type in a DescribeConfigs response.
    pub fn config_type(self) -> i8 {
        match self {
            ConfigType::Boolean => 1,
            ConfigType::Word(_) | ConfigType::Text | ConfigType::AddressLimits => 2,
            ConfigType::Int(..) | ConfigType::GzipLevel => 3,
            ConfigType::Short => 4,
            ConfigType::Long(..) => 5,
            ConfigType::Ratio | ConfigType::Double => 6,
            ConfigType::Words(_) | ConfigType::ThrottledReplicas | ConfigType::List => 7,
            ConfigType::Class => 8,
            ConfigType::Password => 9,
        }
    }

    /// Whether the type is a list, which supports append and subtract.
    pub fn is_list(self) -> bool {
        self.config_type() == 7
    }

    /// The value in the form that Kafka shows. A value that cannot be parsed is only trimmed.
    pub fn normal(self, value: &str) -> String {
        let trimmed = trim(value);
        let number = |parsed: Option<String>| parsed.unwrap_or_else(|| trimmed.to_string());
        match self {
            ConfigType::Int(..)
            | ConfigType::Long(..)
            | ConfigType::Short
            | ConfigType::GzipLevel => {
                number(trimmed.parse::<i64>().ok().map(|number| number.to_string()))
            }
            ConfigType::Ratio | ConfigType::Double => {
                number(parse_double(trimmed).map(java_double))
            }
            ConfigType::Boolean => trimmed.to_ascii_lowercase(),
            ConfigType::Word(_)
            | ConfigType::Text
            | ConfigType::Class
            | ConfigType::Password
            | ConfigType::AddressLimits => trimmed.to_string(),
            ConfigType::Words(_) | ConfigType::ThrottledReplicas | ConfigType::List => {
                let mut seen = HashSet::new();
                let words = trimmed.split(',').map(trim).filter(|word| seen.insert(*word));
                words.collect::<Vec<_>>().join(",")
            }
        }
    }
}

/// The non-empty items of a comma-separated list. As in Kafka, the items are not trimmed.
pub fn list_items(value: &str) -> Vec<String> {
    value.split(',').filter(|word| !word.is_empty()).map(str::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_trimmed_as_by_java() {
        for (value, trimmed) in [
            (" 5\t\n", "5"),
            ("\0\u{1f}5\u{1}", "5"),
            ("\u{a0}5", "\u{a0}5"),
            ("5\u{2003}", "5\u{2003}"),
            ("5\u{85}", "5\u{85}"),
        ] {
            assert_eq!(trim(value), trimmed, "{value:?}");
            let is_number = check_value("x", ConfigType::Long(0, LONG_MAX), value).is_ok();
            assert_eq!(is_number, trimmed == "5", "{value:?}");
        }
    }

    #[test]
    fn doubles_are_read_and_shown_as_by_java() {
        for (value, shown) in [
            ("0.5", Some("0.5")),
            ("+1.", Some("1.0")),
            (".5e1", Some("5.0")),
            ("1d", Some("1.0")),
            ("1e0F", Some("1.0")),
            ("NaN", Some("NaN")),
            ("-NaN", Some("NaN")),
            ("-Infinity", Some("-Infinity")),
            ("1e999", Some("Infinity")),
            ("inf", None),
            ("infinity", None),
            ("nan", None),
            ("1dd", None),
            ("d", None),
            (".", None),
            ("", None),
        ] {
            assert_eq!(parse_double(value).map(java_double).as_deref(), shown, "{value}");
            assert_eq!(
                check_value("x", ConfigType::Double, value).is_ok(),
                shown.is_some(),
                "{value}"
            );
        }
    }
}
