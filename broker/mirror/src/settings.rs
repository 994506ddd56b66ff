//! Reads the settings of the source's topics, and gives them the form that has their meaning here.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_client::{Admin, Error, ErrorKind, Result, check, requests};
use ringlog_metadata::mirror::{self, FLUSH_SETTINGS, FOLLOWED_SETTINGS};
use ringlog_metadata::topic_config::ConfigSource;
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
    Known {
        /// The effective values that this cluster takes.
        values: BTreeMap<String, String>,
        /// The names of those that the source's topic does not have as its own.
        defaults: BTreeSet<String>,
        /// The names of the values that are invalid here.
        invalid: Vec<&'static str>,
    },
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
                    let configs = result.configs.iter();
                    let own =
                        configs.clone().filter(|it| it.config_source <= ConfigSource::Topic as i8);
                    let values = configs.filter_map(|it| Some((&*it.name, it.value.as_deref()?)));
                    translate(&values.collect(), &own.map(|it| &*it.name).collect())
                }
                Err(error) if error.kind == ErrorKind::NotFound || error.is_transient() => continue,
                Err(error) => SourceSettings::Unreadable(error),
            };
            found.insert(result.resource_name, settings);
        }
    }
    Ok(found)
}

/// `own` has the names of the values that are not known to be defaults.
fn translate(of_source: &BTreeMap<&str, &str>, own: &BTreeSet<&str>) -> SourceSettings {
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
            // These are Redpanda's ways to turn a rule off.
            ("cleanup.policy", Some("none")) => Some(""),
            ("compression.type", Some("none")) => Some("producer"),
            ("delete.retention.ms" | "segment.ms", Some("-1")) => Some(UNLIMITED),
            ("min.cleanable.dirty.ratio", Some("-1")) => Some("0"),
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
    let is_own = |name: &str| {
        let is_limit = name.starts_with("message.timestamp.") && name.ends_with(".max.ms");
        own.contains(name) || (is_limit && own.contains(TIMESTAMP_DIFFERENCE))
    };
    let defaults = values.keys().filter(|name| !is_own(name)).cloned().collect();
    SourceSettings::Known { values, defaults, invalid }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_keeps_its_meaning() {
        const BEFORE: &str = "message.timestamp.before.max.ms";
        const AFTER: &str = "message.timestamp.after.max.ms";
        type Pairs = &'static [(&'static str, &'static str)];
        let cases: [(Pairs, Pairs, &[&str]); 8] = [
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
            (
                &[("compression.type", "none"), ("segment.ms", "-1")],
                &[("compression.type", "producer"), ("segment.ms", UNLIMITED)],
                &[],
            ),
            (&[("cleanup.policy", "archive"), ("retention.ms", "7")], &[], &["cleanup.policy"]),
        ];
        for (of_source, values, invalid) in cases {
            let values =
                values.iter().map(|(name, it)| (name.to_string(), it.to_string())).collect();
            let defaults = BTreeSet::new();
            let expected = SourceSettings::Known { values, defaults, invalid: invalid.to_vec() };
            let own = of_source.iter().map(|(name, _)| *name).collect();
            let found = translate(&of_source.iter().copied().collect(), &own);
            assert_eq!(found, expected, "{of_source:?}");
        }
    }
}
