//! Validates AlterConfigs and IncrementalAlterConfigs and builds their records. The error codes,
//! messages and order of checks are those observed on a running Kafka 4.3.1 broker and controller.
//!
//! Invariants: a resource is changed completely or not at all. All valid resources of a request are
//! written as one batch. Only values that differ are written.
//!
//! Client metrics resources are rejected, because client telemetry is not served.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Display;

use ringlog_metadata::broker_config::MAINTENANCE;
use ringlog_metadata::cluster::balance;
use ringlog_metadata::cluster::directories::CORDONED;
use ringlog_metadata::config_value::{list_items, retired, trim};
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use ringlog_metadata::topic_config::MIN_INSYNC_REPLICAS;
use ringlog_metadata::{
    InvalidSetting, MetadataError, MetadataImage, TopicImage, broker_config, features,
    group_config, mistaken_names, names, tiering, topic_config,
};
use ringlog_wire::ErrorCode;
use ringlog_wire::records::{ClearElrRecord, ConfigRecord, MetadataRecord, PartitionChangeRecord};

use super::create::too_large;
use super::machine::{Batches, Controller};

/// The resource type of a broker's log levels.
pub const RESOURCE_BROKER_LOGGER: i8 = 8;
/// The resource type of client metrics subscriptions.
pub const RESOURCE_CLIENT_METRICS: i8 = 16;

/// The broker changes its loggers by itself, so they cannot be part of a request to the controller.
const LOGGERS_ALONE: &str =
    "Change loggers with an IncrementalAlterConfigs request that names no other resource.";

/// An operation on one config (KIP-339).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterConfigOp {
    /// Set the value.
    Set,
    /// Delete the value.
    Delete,
    /// Add items to a list.
    Append,
    /// Remove items from a list.
    Subtract,
    /// An unknown operation code.
    Unknown(i8),
}

impl AlterConfigOp {
    /// The operation that `code` represents on the wire.
    pub fn from_code(code: i8) -> AlterConfigOp {
        match code {
            0 => AlterConfigOp::Set,
            1 => AlterConfigOp::Delete,
            2 => AlterConfigOp::Append,
            3 => AlterConfigOp::Subtract,
            other => AlterConfigOp::Unknown(other),
        }
    }
}

/// A config's name, the operation on it, and the operation's value.
pub type Change = (String, AlterConfigOp, Option<String>);

/// The requested changes to one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceChange {
    /// The resource type.
    pub kind: i8,
    /// The resource's name in the metadata log, or an error if it names another broker.
    pub name: Result<String, InvalidSetting>,
    /// The changes.
    pub changes: Vec<Change>,
}

/// A request to change settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigChanges {
    /// The changes, by resource.
    pub resources: Vec<ResourceChange>,
    /// Delete the configs that the request omits, as AlterConfigs does.
    pub replace: bool,
    /// Validate the changes without making them.
    pub validate_only: bool,
}

type Configs = BTreeMap<String, String>;

fn refuse<T>(code: ErrorCode, text: impl Display) -> Result<T, MetadataError> {
    Err(MetadataError::new(code, text))
}

/// Whether a record changes a setting on which the choice of a leader depends.
fn concerns_elections(record: &MetadataRecord) -> bool {
    let names = ["unclean.leader.election.enable", MIN_INSYNC_REPLICAS, MAINTENANCE];
    matches!(record, MetadataRecord::Config(config) if names.contains(&config.name.as_str()))
}

impl Controller {
    /// Changes configs. Returns a result for each resource, in the order of the request.
    pub fn alter_configs(
        &mut self,
        now_ms: i64,
        changes: &ConfigChanges,
        out: &mut Batches,
    ) -> Vec<Result<(), MetadataError>> {
        let mut records = Vec::new();
        let mut group_count = self.image().configured_group_count();
        let mut results = Vec::with_capacity(changes.resources.len());
        for (resource, once) in changes.resources.iter().zip(check_repetitions(&changes.resources))
        {
            let planned =
                once.and_then(|()| self.plan_change(changes.replace, resource, &mut group_count));
            results.push(planned.map(|mut changed| records.append(&mut changed)));
        }
        records.extend(self.clear_elr_for(&records));
        let concerns_elections = records.iter().any(concerns_elections);
        if changes.validate_only {
            if records.len() > ringlog_metadata::batches::BATCH_RECORDS_MAX {
                results = refuse_all(changes, &too_large());
            }
        } else if !records.is_empty() && self.append_atomic(now_ms, records, out).is_err() {
            results = refuse_all(changes, &too_large());
        } else if concerns_elections {
            // A topic without a leader gets one as soon as it allows unclean elections, and a
            // broker in maintenance hands its partitions over.
            self.settle(now_ms, out);
        }
        results
    }

    /// The records that change one resource. `group_count` is the number of groups with configs,
    /// including the groups that this request has added so far.
    fn plan_change(
        &self,
        replace: bool,
        resource: &ResourceChange,
        group_count: &mut usize,
    ) -> Result<Vec<MetadataRecord>, MetadataError> {
        check_form(resource)?;
        let name = match &resource.name {
            Ok(name) => name,
            Err(why) => return refuse(ErrorCode::InvalidRequest, why),
        };
        let existing = self.image().configs_of(resource.kind, name);
        let existing = existing.map(|configs| (**configs).clone()).unwrap_or_default();
        let start = if replace { Configs::new() } else { existing.clone() };
        let named = resource.changes.iter().map(|(name, ..)| name);
        let next = match resource.kind {
            RESOURCE_TOPIC => {
                let mut next = apply_changes(resource, start, &existing)?;
                self.protect_mirrors(Some(name), named, &existing, &mut next)?;
                let is_known = |name: &str| topic_config::find(name).is_some();
                self.check_topic(name, &without_inherited(&next, &existing, is_known))?;
                self.forget_changed_defaults(name, &existing, &mut next);
                next
            }
            RESOURCE_BROKER => {
                let mut next = apply_changes(resource, start, &existing)?;
                self.protect_mirrors(None, named, &existing, &mut next)?;
                self.check_broker(name, resource, &existing, &next)?;
                next
            }
            RESOURCE_BROKER_LOGGER if !replace => {
                return refuse(ErrorCode::InvalidRequest, LOGGERS_ALONE);
            }
            RESOURCE_CLIENT_METRICS => {
                let text = "This broker does not support client metrics subscriptions.";
                return refuse(ErrorCode::InvalidRequest, text);
            }
            RESOURCE_GROUP => {
                let next = apply_changes(resource, start, &existing)?;
                let is_known = |name: &str| group_config::find(name).is_some();
                self.check_group(name, &without_inherited(&next, &existing, is_known))?;
                if existing.is_empty() && !next.is_empty() {
                    check_group_capacity(name, *group_count)?;
                    *group_count += 1;
                }
                next
            }
            kind => {
                return refuse(ErrorCode::InvalidRequest, format!("Unknown resource type {kind}"));
            }
        };
        Ok(records_between(resource, name, &existing, &next))
    }

    fn check_topic(&self, name: &str, next: &Configs) -> Result<(), MetadataError> {
        if name.is_empty() {
            return refuse(ErrorCode::InvalidRequest, "Default topic resources are not allowed.");
        }
        names::check_topic_name(name)
            .map_err(|error| MetadataError::new(ErrorCode::InvalidTopicException, error))?;
        topic_config::check(self.config_sources(), &borrowed(next))
            .and_then(|()| tiering::check_switch(self.image(), name, &borrowed(next)))
            .map_err(|error| MetadataError::new(ErrorCode::InvalidConfig, error))?;
        if !self.image().topic_ids.contains_key(name) {
            let text = format!("The topic '{name}' does not exist.");
            return refuse(ErrorCode::UnknownTopicOrPartition, text);
        }
        Ok(())
    }

    fn check_group(&self, id: &str, next: &Configs) -> Result<(), MetadataError> {
        if id.is_empty() {
            return refuse(ErrorCode::InvalidRequest, "Default group resources are not allowed.");
        }
        group_config::check(self.config_sources(), &borrowed(next))
            .map_err(|error| MetadataError::new(ErrorCode::InvalidConfig, error))
    }

    /// Checks the broker settings whose validity depends on other settings. A `broker` of `""`
    /// means the default for all brokers.
    fn check_broker_together(&self, broker: &str, next: &Configs) -> Result<(), InvalidSetting> {
        let sources = self.config_sources();
        for (name, value) in next.iter().filter(|(name, _)| broker_config::find(name).is_some()) {
            group_config::check_bounds(sources, name, value)?;
        }
        let value = |name: &str| {
            let changed = next.get(name).map(String::as_str);
            let dynamic = match broker {
                "" => sources.image.broker_config(sources.node_id, name).or(changed),
                _ => changed.or(sources.image.cluster_config(name)),
            };
            trim(dynamic.or(sources.statics.get(name).map(String::as_str)).unwrap_or_default())
        };
        let number = |name: &str| {
            let setting = topic_config::with_broker_name(name).expect("a topic setting's default");
            let mut synonyms = setting.brokers.iter();
            let set = synonyms
                .find_map(|(name, unit)| value(name).parse::<i64>().ok()?.checked_mul(*unit));
            set.or(setting.default.parse().ok()).expect("its default is a number")
        };
        for (local, total) in [
            ("log.local.retention.ms", "log.retention.ms"),
            ("log.local.retention.bytes", "log.retention.bytes"),
        ] {
            // -1 means no limit, and -2 means the same as the total limit (KIP-405).
            let kept = number(local);
            let limit = number(total);
            if limit >= 0 && (kept == -1 || kept > limit) {
                return Err(InvalidSetting(format!(
                    "{local} ({kept}) must not exceed {total} ({limit})."
                )));
            }
        }
        // No client could connect to undo this change.
        let limit = "max.connections.per.ip";
        let overrides = "max.connections.per.ip.overrides";
        if value(limit).parse() == Ok(0) && value(overrides).is_empty() {
            return Err(InvalidSetting(format!("{limit} can be 0 only while {overrides} is set.")));
        }
        Ok(())
    }

    /// Checks a broker's new configs. The name `""` means the default for all brokers.
    fn check_broker(
        &self,
        name: &str,
        resource: &ResourceChange,
        existing: &Configs,
        next: &Configs,
    ) -> Result<(), MetadataError> {
        let asked = resource.changes.iter().filter(|(_, op, _)| *op != AlterConfigOp::Delete);
        let asked: Vec<&str> = asked.map(|(name, _, _)| name.as_str()).collect();
        broker_config::check(&borrowed(next), &asked)
            .and_then(|()| mistaken_names::check(&asked))
            .and_then(|()| broker_config::check_scope(name, &asked))
            .and_then(|()| self.check_broker_together(name, next))
            // Any other node may be an Apache broker, which obeys such settings.
            .and_then(|()| {
                refuse_inert(if name.parse() == Ok(self.node.id) { &asked } else { &[] })
            })
            .map_err(|error| MetadataError::new(ErrorCode::InvalidRequest, error))?;
        check_cordon_support(self.image(), resource)?;
        if let Some(job) = next.get(balance::PLAN)
            && asked.contains(&balance::PLAN)
        {
            self.check_job(job)?;
        }
        if !self.has_elr() {
            return Ok(());
        }
        let mentioned = resource.changes.iter().any(|(name, _, _)| name == MIN_INSYNC_REPLICAS);
        let text = match name {
            "" if next.contains_key(MIN_INSYNC_REPLICAS) => return Ok(()),
            "" if mentioned || existing.contains_key(MIN_INSYNC_REPLICAS) => {
                "Cluster-level min.insync.replicas cannot be removed while ELR is enabled."
            }
            "" => return Ok(()),
            _ if mentioned => {
                "Broker-level min.insync.replicas cannot be altered while ELR is enabled."
            }
            _ => return Ok(()),
        };
        refuse(ErrorCode::InvalidConfig, text)
    }

    pub(super) fn has_elr(&self) -> bool {
        self.image().features.contains_key(features::ELR_VERSION)
    }

    /// A change of `min.insync.replicas` clears the eligible leader replicas (KIP-966).
    fn clear_elr_for(&self, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let mut topics = BTreeSet::new();
        if self.has_elr() {
            for record in records {
                match record {
                    MetadataRecord::Config(config) if config.name != MIN_INSYNC_REPLICAS => {}
                    MetadataRecord::Config(config) if config.resource_type == RESOURCE_TOPIC => {
                        topics.insert(config.resource_name.clone());
                    }
                    // A cluster-wide default affects every topic.
                    MetadataRecord::Config(config) if config.resource_name.is_empty() => {
                        topics = [String::new()].into();
                        break;
                    }
                    _ => {}
                }
            }
        }
        let image = self.image();
        let mut cleared = Vec::new();
        for topic_name in topics {
            let named = image.topic_named(&topic_name).into_iter().map(|it| &**it);
            let all = image.topics.values().take_while(|_| topic_name.is_empty()).map(|it| &**it);
            let restored: Vec<_> = named.chain(all).flat_map(restore_elr).collect();
            cleared.push(MetadataRecord::ClearElr(ClearElrRecord { topic_name }));
            cleared.extend(restored);
        }
        cleared
    }
}

/// Checks that the metadata can record the cordon that `resource` sets, if it sets one.
///
/// # Errors
/// INVALID_CONFIG.
pub fn check_cordon_support(
    image: &MetadataImage,
    resource: &ResourceChange,
) -> Result<(), MetadataError> {
    let is_set = resource.kind == RESOURCE_BROKER
        && resource
            .changes
            .iter()
            .any(|(name, op, _)| name == CORDONED && *op != AlterConfigOp::Delete);
    if is_set && image.written_version() < features::CORDONS_FROM {
        let text = format!("{CORDONED} needs metadata.version 4.3-IV0.");
        return refuse(ErrorCode::InvalidConfig, text);
    }
    Ok(())
}

/// The configs that need a check. Another version of Kafka may have stored some that are unknown
/// here, and an earlier Ringlog a value that is retired. They stay as they are, and must not
/// prevent other changes.
fn without_inherited(next: &Configs, existing: &Configs, is_known: fn(&str) -> bool) -> Configs {
    let mut checked = next.clone();
    checked.retain(|name, value| {
        let is_current = is_known(name) && retired(name, value).is_none();
        is_current || existing.get(name) != Some(value)
    });
    checked
}

/// Checks that a group may get its first config when `group_count` other groups have configs.
fn check_group_capacity(id: &str, group_count: usize) -> Result<(), MetadataError> {
    use group_config::{GROUPS_MAX, ID_BYTES_MAX};
    if id.len() > ID_BYTES_MAX {
        let text = format!("The id of a group with configs has at most {ID_BYTES_MAX} bytes.");
        return refuse(ErrorCode::PolicyViolation, text);
    }
    if group_count >= GROUPS_MAX {
        let text = format!("{GROUPS_MAX} groups have configs: delete those of unused groups.");
        return refuse(ErrorCode::PolicyViolation, text);
    }
    Ok(())
}

/// Checks a change of broker settings in a cluster. Kafka's controllers store any name and value
/// for a broker: they rely on the broker that forwards the request.
///
/// # Errors
/// INVALID_REQUEST for loggers, another broker's id, a setting that is not dynamic, or an invalid
/// value.
pub fn check_before_forwarding(resource: &ResourceChange) -> Result<(), MetadataError> {
    if resource.kind == RESOURCE_BROKER_LOGGER {
        return refuse(ErrorCode::InvalidRequest, LOGGERS_ALONE);
    }
    if resource.kind != RESOURCE_BROKER {
        return Ok(());
    }
    check_form(resource)?;
    let invalid = |error| MetadataError::new(ErrorCode::InvalidRequest, error);
    let name = resource.name.clone().map_err(invalid)?;
    let values = apply_changes(resource, Configs::new(), &Configs::new())?;
    let asked: Vec<&str> = values.keys().map(String::as_str).collect();
    broker_config::check(&borrowed(&values), &asked).map_err(invalid)?;
    mistaken_names::check(&asked).map_err(invalid)?;
    broker_config::check_scope(&name, &asked).map_err(invalid)?;
    refuse_inert(&asked).map_err(invalid)
}

/// Refuses the security settings that a running Ringlog node would ignore. Storing them would let
/// an operator believe that a password or a mechanism is gone, or that the bucket is encrypted.
fn refuse_inert(asked: &[&str]) -> Result<(), InvalidSetting> {
    let is_ignored = |name: &&str| {
        broker_config::is_for_sasl(name) || tiering::is_for_encryption(tiering::PLUGIN_PREFIX, name)
    };
    let names: Vec<_> = asked.iter().copied().filter(is_ignored).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(InvalidSetting(format!(
        "Cannot update these configs dynamically: [{}]. Change them in the node's configuration, \
         and restart it.",
        names.join(", ")
    )))
}

/// A result for each resource: INVALID_REQUEST if the request names it more than once.
pub fn check_repetitions(resources: &[ResourceChange]) -> Vec<Result<(), MetadataError>> {
    let mut times = HashMap::new();
    for it in resources {
        *times.entry((it.kind, &it.name)).or_insert(0) += 1;
    }
    let check = |it: &ResourceChange| match times[&(it.kind, &it.name)] {
        1 => Ok(()),
        _ => refuse(ErrorCode::InvalidRequest, "Each resource must appear at most once."),
    };
    resources.iter().map(check).collect()
}

/// The checks that apply to every resource type.
///
/// # Errors
/// INVALID_REQUEST for a name that appears twice, or for a missing value.
pub fn check_form(resource: &ResourceChange) -> Result<(), MetadataError> {
    let mut seen = BTreeSet::new();
    if !resource.changes.iter().all(|(name, _, _)| seen.insert(name)) {
        return refuse(ErrorCode::InvalidRequest, "Error due to duplicate config keys");
    }
    let nulls = resource.changes.iter();
    let nulls = nulls.filter(|(_, op, value)| *op != AlterConfigOp::Delete && value.is_none());
    let nulls: Vec<&str> = nulls.map(|(name, _, _)| name.as_str()).collect();
    if !nulls.is_empty() {
        let text = format!("Null value not supported for : {}", nulls.join(", "));
        return refuse(ErrorCode::InvalidRequest, text);
    }
    Ok(())
}

/// The settings `next` after the changes. A list that is changed starts as it is in `existing`.
///
/// # Errors
/// An operation is unknown, or changes the items of something that is not a list.
pub fn apply_changes(
    resource: &ResourceChange,
    mut next: Configs,
    existing: &Configs,
) -> Result<Configs, MetadataError> {
    for (name, op, value) in &resource.changes {
        let value = value.as_deref().unwrap_or_default();
        let changed = match op {
            AlterConfigOp::Set => Some(value.to_string()),
            AlterConfigOp::Delete => None,
            AlterConfigOp::Append | AlterConfigOp::Subtract => {
                let list = list_of(resource.kind, name, *op, existing)?;
                Some(changed_list(&list, *op == AlterConfigOp::Append, value))
            }
            AlterConfigOp::Unknown(code) => {
                let text = format!("Unknown operations type {code}");
                return refuse(ErrorCode::InvalidRequest, text);
            }
        };
        match changed {
            Some(value) => next.insert(name.clone(), value),
            None => next.remove(name),
        };
    }
    Ok(next)
}

/// The current items of a list: the resource's own, else Kafka's default.
fn list_of(
    kind: i8,
    name: &str,
    op: AlterConfigOp,
    existing: &Configs,
) -> Result<Vec<String>, MetadataError> {
    let (setting, default) = match kind {
        RESOURCE_TOPIC => {
            let setting = topic_config::find(name);
            (setting.map(|setting| setting.kind), setting.map(|setting| setting.default))
        }
        RESOURCE_GROUP => {
            group_config::find(name).map(|setting| (setting.kind, setting.default)).unzip()
        }
        _ => {
            let default = broker_config::find(name).and_then(|setting| setting.default);
            (broker_config::kind_of(name), default)
        }
    };
    if !setting.is_some_and(|kind| kind.is_list()) {
        let (loud, quiet) = match op {
            AlterConfigOp::Append => ("APPEND", "append"),
            _ => ("SUBTRACT", "subtract"),
        };
        let text = match kind {
            RESOURCE_TOPIC | RESOURCE_GROUP => {
                format!("Can't {loud} to key {name} because its type is not LIST.")
            }
            _ => format!("Config value {quiet} is not allowed for config key: {name}"),
        };
        return refuse(ErrorCode::InvalidConfig, text);
    }
    let value = existing.get(name).map(String::as_str).or(default).unwrap_or_default();
    Ok(list_items(value))
}

/// Append skips items that are present. Subtract removes one occurrence each time an item is given.
fn changed_list(list: &[String], append: bool, value: &str) -> String {
    let mut words: Vec<&str> = list.iter().map(String::as_str).collect();
    if append {
        let mut seen: HashSet<&str> = words.iter().copied().collect();
        words.extend(value.split(',').filter(|word| seen.insert(*word)));
    } else {
        let mut times = HashMap::<&str, usize>::new();
        for word in value.split(',') {
            *times.entry(word).or_default() += 1;
        }
        words.retain(|word| match times.get_mut(word) {
            Some(left) if *left > 0 => {
                *left -= 1;
                false
            }
            _ => true,
        });
    }
    words.join(",")
}

fn records_between(
    resource: &ResourceChange,
    name: &str,
    existing: &Configs,
    next: &Configs,
) -> Vec<MetadataRecord> {
    let keys: BTreeSet<&String> = existing.keys().chain(next.keys()).collect();
    // An Apache broker reloads a key store when its location is set again, also to the same path.
    let is_reload = |key: &str| {
        key.ends_with("store.location") && resource.changes.iter().any(|(name, ..)| name == key)
    };
    let changed =
        keys.into_iter().filter(|key| existing.get(*key) != next.get(*key) || is_reload(key));
    let record = |key: &String| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: resource.kind,
            resource_name: name.to_string(),
            name: key.clone(),
            value: next.get(key).cloned(),
        })
    };
    changed.map(record).collect()
}

fn borrowed(configs: &Configs) -> BTreeMap<&str, &str> {
    configs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

fn refuse_all(changes: &ConfigChanges, refusal: &MetadataError) -> Vec<Result<(), MetadataError>> {
    changes.resources.iter().map(|_| Err(refusal.clone())).collect()
}

/// The records that give the partitions without an ISR their eligible leaders back. Nothing can be
/// committed there, so these replicas are still complete, and no other replica could be elected.
fn restore_elr(topic: &TopicImage) -> impl Iterator<Item = MetadataRecord> {
    topic.partitions.iter().filter(|(_, it)| it.isr.is_empty()).map(|(index, partition)| {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: *index,
            topic_id: topic.id,
            eligible_leader_replicas: Some(partition.elr.clone()),
            last_known_elr: Some(partition.last_known_elr.clone()),
            ..Default::default()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_join_and_leave_a_list() {
        for (list, append, value, expected) in [
            ("a,b", true, "b,c,c,d", "a,b,c,d"),
            ("a,a", true, "a", "a,a"),
            ("", true, "", ""),
            ("a,b,a,c,a", false, "a,a,x", "b,c,a"),
            ("a,b", false, "b,a", ""),
        ] {
            assert_eq!(changed_list(&list_items(list), append, value), expected, "{list} {value}");
        }
    }

    #[test]
    #[ignore = "takes seconds"]
    fn a_long_list_takes_no_longer_for_each_word() {
        // 300,000 words against each other are 10^11 comparisons.
        let words: Vec<String> = (0..300_000).map(|number| number.to_string()).collect();
        let text = words.join(",");
        assert_eq!(changed_list(&[], true, &text), text);
        assert_eq!(changed_list(&words, false, &text), "");
        assert_eq!(ringlog_metadata::config_value::ConfigType::List.normal(&text), text);
    }
}
