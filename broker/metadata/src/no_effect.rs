//! Finds the settings that are accepted and stored but have no effect, so that the broker can warn
//! about them: at its start, and whenever one is set.
//!
//! Invariant: a warning names settings and never their values, which may be secrets.

use std::collections::BTreeMap;

use crate::config_value::retired;
use crate::delta::MetadataDelta;
use crate::image::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::internal_topics::CoordinatorKind;
use crate::{broker_config, group_config, topic_config};

/// The most settings that one warning lists. A single request may set thousands.
const NAMED_MAX: usize = 10;

const STATIC_SASL: &str = "has no effect: SASL is configured only at the start of a node";
const NO_PLUGINS: &str = "has no effect: tiered storage needs no plugin, only --remote-storage";
/// How the names of the settings for Kafka's plugins of tiered storage begin.
const OF_PLUGINS: [&str; 4] =
    ["remote.log.metadata.", "remote.log.storage.manager.", "rlmm.config.", "rsm.config."];
const UNUSED: &str = "has no effect in this broker";
const UNKNOWN: &str = "has no effect: Kafka 4.4 has no broker setting of this name";

/// Why a topic setting has no effect; `None` if the broker behaves as it says.
pub fn of_topic(name: &str) -> Option<&'static str> {
    const NAMES: [&str; 4] =
        ["compression.lz4.level", "preallocate", "remote.copy.lag.bytes", "remote.copy.lag.ms"];
    NAMES.contains(&name).then_some(UNUSED)
}

/// Why a group setting has no effect; `None` if the broker behaves as it says.
pub fn of_group(name: &str) -> Option<&'static str> {
    group_config::WITHOUT_EFFECT.iter().any(|setting| setting.name == name).then_some(UNUSED)
}

/// Why a broker setting has no effect; `None` if the broker behaves as it says.
pub fn of_broker(name: &str) -> Option<&'static str> {
    if let Some(setting) = topic_config::with_broker_name(name) {
        return of_topic(setting.name);
    }
    let base = broker_config::without_listener(name).unwrap_or(name);
    match name {
        "controlled.shutdown.enable" | "max.incremental.fetch.session.cache.slots" => Some(UNUSED),
        "config.providers" => None,
        "follower.replication.throttled.rate" | "leader.replication.throttled.rate" => None,
        _ if base == broker_config::CREATION_RATE => None,
        _ if broker_config::find(name).is_some() => None,
        _ if base.starts_with("ssl.") && broker_config::is_known(base) => None,
        _ if OF_PLUGINS.iter().any(|prefix| name.starts_with(prefix)) => Some(NO_PLUGINS),
        _ if broker_config::is_for_sasl(name) => Some(STATIC_SASL),
        _ if broker_config::is_known(base) => Some(UNUSED),
        _ => Some(UNKNOWN),
    }
}

/// Whether neither Ringlog nor Apache Kafka has a broker setting of this name.
pub fn is_unknown_to_brokers(name: &str) -> bool {
    of_broker(name) == Some(UNKNOWN)
}

/// Warnings about the settings without effect that `delta` sets or changes, one line per reason.
pub fn warnings(delta: &MetadataDelta) -> Vec<String> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for key @ (kind, resource) in delta.changed_configs() {
        let Some(configs) = delta.new.configs.get(key) else { continue };
        let before = delta.old.configs.get(key);
        for (name, value) in configs.iter() {
            let (noun, reason) = match *kind {
                _ if before.is_some_and(|before| before.get(name) == Some(value)) => continue,
                _ if crate::mirror::is_state(name) => continue,
                // The broker itself chooses the settings with which these topics are created.
                RESOURCE_TOPIC
                    if before.is_none() && CoordinatorKind::of_topic(resource).is_some() =>
                {
                    continue;
                }
                RESOURCE_TOPIC => ("topic", of_topic(name)),
                RESOURCE_BROKER => ("broker", of_broker(name)),
                RESOURCE_GROUP => ("group", of_group(name)),
                _ => continue,
            };
            let Some(reason) = reason.or(retired(name, value)) else { continue };
            let name = name.escape_debug();
            by_reason.entry(reason).or_default().push(match resource.as_str() {
                "" => format!("{name} of every {noun}"),
                _ => format!("{name} of {noun} {resource:?}"),
            });
        }
    }
    let line = |(reason, named): (&str, Vec<String>)| match named.len().saturating_sub(NAMED_MAX) {
        0 => format!("{}: {reason}", named.join(", ")),
        more => format!("{} and {more} more: {reason}", named[..NAMED_MAX].join(", ")),
    };
    by_reason.into_iter().map(line).collect()
}
