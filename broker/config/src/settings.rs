//! Checks Kafka's broker settings one by one. Each is obeyed, refused or named in a warning.

use std::collections::BTreeMap;

use ringlog_metadata::access::STANDARD_AUTHORIZER;
use ringlog_metadata::broker_config::MAINTENANCE;
use ringlog_metadata::cluster::balance;
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::{access, broker_config, defaults, group_config, mistaken_names, no_effect};

use crate::error::{InvalidValue, invalid};
use crate::origin::{ConfigDialect, ConfigReport, GivenSetting};
use crate::sources::ConfigInputs;
use crate::{providers, sasl, tls};

const UNKNOWN: &str = "Kafka 4.4 has no broker setting of this name";
const ONLY_DYNAMIC: &str = "has no effect here: it works only as a dynamic default of the cluster";
const NO_CONTROLLER: &str = "has no effect in this broker: it is not a controller of a cluster";

/// The plugins with which Kafka's controllers enforce an operator's rules.
const POLICIES: [&str; 2] = ["alter.config.policy.class.name", "create.topic.policy.class.name"];

/// Pairs of settings of which the first must not exceed the second.
const LOWER_AND_UPPER: [(&str, &str); 4] = [
    ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("group.min.session.timeout.ms", "group.max.session.timeout.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
];

/// Returns the settings that take effect.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    is_controller: bool,
    is_single_node: bool,
    report: &mut ConfigReport,
) -> BrokerDefaults {
    // As in Kafka, a node that is only a broker ignores the policies.
    if is_controller || is_single_node {
        for given in POLICIES.iter().filter_map(|name| sources.setting(name)) {
            let why = "Ringlog does not run plugins, so it would accept the requests that this \
                       policy forbids. Remove the setting, and limit those requests with ACLs. Or \
                       keep Apache Kafka's controllers, which run the policy";
            report.problem(given.origin, why);
        }
    }
    let mut set = BTreeMap::new();
    let mut without_effect = BTreeMap::<&str, Vec<&str>>::new();
    for setting in sources.effective_settings() {
        let GivenSetting { name, given, .. } = setting;
        if tls::is_of_tls(name) || sasl::is_for_logins(name) || providers::is_of_providers(name) {
            continue;
        }
        if report.check(&given.origin, check(setting)).is_none() {
            continue;
        }
        if broker_config::find(name).is_some() || is_listeners_rate(name) {
            set.insert(name.clone(), given.value.clone());
            warn_of_stronger_synonym(sources, setting, report);
        }
        let is_idle = !is_controller && broker_config::OF_CONTROLLERS.contains(&name.as_str());
        let is_state = balance::STATE.contains(&name.as_str())
            || [broker_config::HIGHEST_SCHEMA_ID, MAINTENANCE].contains(&name.as_str());
        let misplaced = is_idle.then_some(NO_CONTROLLER).or(is_state.then_some(ONLY_DYNAMIC));
        if let Some(reason) = no_effect::of_broker(name).or(misplaced) {
            without_effect.entry(reason).or_default().push(&given.origin.origin);
        }
    }
    for (reason, places) in without_effect {
        report.warn(places.join(", "), reason);
    }
    let defaults = BrokerDefaults::new(set);
    check_order(sources, &defaults, report);
    defaults
}

/// Reports the settings that contradict each other.
fn check_order(sources: &ConfigInputs, defaults: &BrokerDefaults, report: &mut ConfigReport) {
    let mut require = |lower: &str, upper: &str, holds: fn(&i64, &i64) -> bool, rule: &str| {
        if let Some(given) = sources.setting(lower).or_else(|| sources.setting(upper))
            && !holds(&defaults.number(lower), &defaults.number(upper))
        {
            report.problem(given.origin, format!("{lower} {rule} {upper}"));
        }
    };
    let of_groups = group_config::ordered_pairs();
    let of_groups = of_groups.iter().map(|(lower, upper)| (lower.as_str(), upper.as_str()));
    for (lower, upper) in LOWER_AND_UPPER.into_iter().chain(of_groups) {
        require(lower, upper, i64::le, "must not exceed");
    }
    for kind in ["share", "streams"] {
        let heartbeat = format!("group.{kind}.heartbeat.interval.ms");
        require(&heartbeat, &format!("group.{kind}.session.timeout.ms"), i64::lt, "must be below");
    }
}

/// Says why the broker cannot start with a setting.
fn check(setting: &GivenSetting) -> Result<(), InvalidValue> {
    let name = setting.name.as_str();
    let value = setting.given.value.as_str();
    let base = broker_config::without_listener(name).unwrap_or(name);
    let is_for_ringlog = setting.written_for == ConfigDialect::Ringlog;
    check_authorization(name, value)?;
    if name == "client.quota.callback.class" && !value.trim().is_empty() {
        return Err(invalid!(
            "Ringlog does not run plugins, so it would not enforce the quotas of this class. \
             Remove the setting, and set quotas with `ringlog quota`"
        ));
    }
    if broker_config::find(name).is_none() && !is_listeners_rate(name) {
        let is_mistake = is_for_ringlog && !broker_config::is_known(base);
        return if is_mistake { Err(InvalidValue::new(UNKNOWN)) } else { Ok(()) };
    }
    defaults::check(name, value).map_err(InvalidValue::new)
}

/// Refuses the settings with which a node would protect less than its operator expects.
fn check_authorization(name: &str, value: &str) -> Result<(), InvalidValue> {
    match name {
        "authorizer.class.name" if !["", STANDARD_AUTHORIZER].contains(&value.trim()) => {
            Err(invalid!(
                "Ringlog cannot run this authorizer, and does not start without the protection \
                 that it gives. Start with --set {name}={STANDARD_AUTHORIZER} --set \
                 super.users=User:NAME, and add the rules with `ringlog acl add`"
            ))
        }
        "super.users" => access::super_users(value).map(drop).map_err(InvalidValue::new),
        _ if mistaken_names::is_misspelled_guard(name) => {
            Err(invalid!("{}", mistaken_names::explain(name)))
        }
        _ => Ok(()),
    }
}

fn is_listeners_rate(name: &str) -> bool {
    broker_config::without_listener(name) == Some(broker_config::CREATION_RATE)
}

/// As in Kafka, `log.retention.ms` wins over `log.retention.hours` wherever each is given. That
/// surprises an operator who gives the latter in a stronger source.
fn warn_of_stronger_synonym(
    sources: &ConfigInputs,
    setting: &GivenSetting,
    report: &mut ConfigReport,
) {
    let synonyms = broker_config::synonyms_of(&setting.name);
    let mut stronger = synonyms.into_iter().take_while(|name| *name != setting.name);
    if let Some(winner) = stronger.find_map(|name| sources.setting(name)) {
        report.overridden(&setting.given, &winner);
    }
}
