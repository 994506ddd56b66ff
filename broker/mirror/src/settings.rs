//! Reads the settings of the source's topics, and gives them the form that has their meaning here.

use std::collections::BTreeMap;

use ringlog_client::{Admin, Error, ErrorKind, Result, check, requests};
use ringlog_metadata::mirror::{self, FLUSH_SETTINGS, FOLLOWED_SETTINGS};
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse, RESOURCE_TOPIC};

/// The most topics whose settings one request asks for.
const TOPICS_PER_REQUEST: usize = 500;
/// Until Kafka 3.9, this setting limits a timestamp's distance in both directions.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// The value of a setting that has no limit.
const UNLIMITED: &str = "9223372036854775807";

/// The settings of a source's topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SourceSettings {
    /// The effective values that this cluster takes, and the names of those that are invalid here.
    Known { values: BTreeMap<String, String>, invalid: Vec<&'static str> },
    /// The source refuses to tell them.
    Unreadable(Error),
}

/// Reads the effective settings of the named topics. A topic that the broker does not know yet has
/// no entry.
pub(crate) fn read(
    source: &mut Admin,
    topics: &[&str],
) -> Result<BTreeMap<String, SourceSettings>> {
    let names = [&FOLLOWED_SETTINGS[..], &FLUSH_SETTINGS, &[TIMESTAMP_DIFFERENCE]].concat();
    let mut found = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let request = requests::describe_configs(RESOURCE_TOPIC, topics, Some(&names));
        let response: DescribeConfigsResponse = source.call(&describe_configs::API, &request)?;
        for result in response.results.into_iter().filter(|it| topics.contains(&&*it.resource_name))
        {
            let settings = match check(result.error_code, &result.error_message) {
                Ok(()) => {
                    let pairs = result.configs.iter();
                    translate(
                        &pairs.filter_map(|it| Some((&*it.name, it.value.as_deref()?))).collect(),
                    )
                }
                Err(error) if error.kind == ErrorKind::NotFound || error.is_transient() => continue,
                Err(error) => SourceSettings::Unreadable(error),
            };
            found.insert(result.resource_name, settings);
        }
    }
    Ok(found)
}

fn translate(of_source: &BTreeMap<&str, &str>) -> SourceSettings {
    let mut values = BTreeMap::new();
    let mut invalid = Vec::new();
    for name in FOLLOWED_SETTINGS.into_iter().chain(FLUSH_SETTINGS) {
        let value = match (name, of_source.get(name).copied()) {
            // Kafka 3.6 to 3.9 have all three, and obey the old one while the new one has no limit.
            (
                "message.timestamp.before.max.ms" | "message.timestamp.after.max.ms",
                value @ (None | Some(UNLIMITED)),
            ) => of_source.get(TIMESTAMP_DIFFERENCE).copied().or(value),
            ("flush.messages" | "flush.ms", Some(UNLIMITED)) => None,
            // These two are Redpanda's ways to keep records and tombstones for ever.
            ("cleanup.policy", Some("none")) => Some(""),
            ("delete.retention.ms", Some("-1")) => Some(UNLIMITED),
            (_, value) => value,
        };
        match value {
            Some(value) if mirror::is_followed(name, value) => {
                values.insert(name.to_string(), value.to_string());
            }
            Some(_) => invalid.push(name),
            None => {}
        }
    }
    // With an unknown policy, the source may not apply its limits either.
    if invalid.contains(&"cleanup.policy") {
        values.retain(|name, _| !name.starts_with("retention."));
    }
    SourceSettings::Known { values, invalid }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_keeps_its_meaning() {
        const BEFORE: &str = "message.timestamp.before.max.ms";
        const AFTER: &str = "message.timestamp.after.max.ms";
        type Pairs = &'static [(&'static str, &'static str)];
        let cases: [(Pairs, Pairs, &[&str]); 7] = [
            (&[(TIMESTAMP_DIFFERENCE, UNLIMITED)], &[(AFTER, UNLIMITED), (BEFORE, UNLIMITED)], &[]),
            (
                &[(TIMESTAMP_DIFFERENCE, "5"), (BEFORE, UNLIMITED), (AFTER, "7")],
                &[(AFTER, "7"), (BEFORE, "5")],
                &[],
            ),
            (&[(BEFORE, UNLIMITED)], &[(BEFORE, UNLIMITED)], &[]),
            (&[("flush.messages", "1"), ("flush.ms", UNLIMITED)], &[("flush.messages", "1")], &[]),
            (&[("cleanup.policy", "none")], &[("cleanup.policy", "")], &[]),
            (&[("delete.retention.ms", "-1")], &[("delete.retention.ms", UNLIMITED)], &[]),
            (&[("cleanup.policy", "archive"), ("retention.ms", "7")], &[], &["cleanup.policy"]),
        ];
        for (of_source, values, invalid) in cases {
            let values =
                values.iter().map(|(name, it)| (name.to_string(), it.to_string())).collect();
            let expected = SourceSettings::Known { values, invalid: invalid.to_vec() };
            assert_eq!(translate(&of_source.iter().copied().collect()), expected, "{of_source:?}");
        }
    }
}
