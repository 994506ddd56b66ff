//! Validates CreateTopics and automatic topic creation, and builds their records. The error codes,
//! messages and order of checks are those observed on a running Kafka 4.3.1 controller.
//!
//! Invariants: all valid topics of a request are written as one batch. A refused topic changes
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::config_value::is_true;
use ringlog_metadata::image::{MetadataImage, RESOURCE_TOPIC};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metadata::names::METADATA_TOPIC;
use ringlog_metadata::topic_config::{ConfigSources, MIN_INSYNC_REPLICAS};
use ringlog_metadata::{MetadataError, ids, names, tiering, topic_config};
use ringlog_wire::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfigs, CreatableTopicResult,
    CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::records::{
    ClearElrRecord, ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::machine::{Batches, Controller};
use super::{elections, placement};

/// The most partitions that one request may create.
pub const PARTITIONS_PER_REQUEST_MAX: i64 = 10_000;
/// The most partitions that the whole cluster may have.
pub const PARTITIONS_MAX: usize = 1_000_000;

/// A topic that passed every check.
pub(super) struct ValidatedTopic {
    topic: Uuid,
    pub(super) configs: BTreeMap<String, String>,
    /// The replicas of each partition, by partition index.
    partitions: Vec<Vec<i32>>,
}

impl Controller {
    /// Creates topics. `ids` supplies random topic ids.
    pub fn create_topics(
        &mut self,
        now_ms: i64,
        request: &CreateTopicsRequest,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut Batches,
    ) -> CreateTopicsResponse {
        if let Err(refusal) = self.check_partition_total(request) {
            return refuse_all(request, &refusal);
        }
        let mut records = Vec::new();
        let mut topics = Vec::new();
        let mut planned_count = 0;
        for (topic, once) in distinct_topics(request) {
            let planned = once.and_then(|()| self.plan(topic, planned_count, ids));
            topics.push(match planned {
                Err(refusal) => refused_topic(&topic.name, &refusal),
                Ok(plan) => {
                    planned_count += plan.partitions.len();
                    let result = self.describe(&topic.name, &plan);
                    self.records_of(&topic.name, plan, &mut records);
                    result
                }
            });
        }
        let mut response = CreateTopicsResponse { throttle_time_ms: 0, topics };
        if request.validate_only {
            // Like Kafka's controller, check the batch size even when only validating.
            if records.len() > ringlog_metadata::batches::BATCH_RECORDS_MAX {
                response = refuse_all(request, &too_large());
            }
        } else if !records.is_empty() && self.append_atomic(now_ms, records, out).is_err() {
            response = refuse_all(request, &too_large());
        }
        response
    }

    /// The sources of the settings that a topic does not set itself.
    pub(crate) fn config_sources(&self) -> ConfigSources<'_> {
        ConfigSources {
            image: self.image(),
            statics: &self.settings.statics,
            node_id: self.node.id,
        }
    }

    fn check_partition_total(&self, request: &CreateTopicsRequest) -> Result<(), MetadataError> {
        let count = |topic: &CreatableTopic| match (topic.assignments.len(), topic.num_partitions) {
            (0, -1) => i64::from(self.settings.num_partitions),
            (0, number) => i64::from(number.max(0)),
            (assigned, _) => assigned as i64,
        };
        self.check_partition_count(request.topics.iter().map(count).sum())
    }

    /// Checks that one request may create this many partitions.
    pub(super) fn check_partition_count(&self, total: i64) -> Result<(), MetadataError> {
        let policy = |text: &str| Err(MetadataError::new(ErrorCode::PolicyViolation, text));
        if total > PARTITIONS_PER_REQUEST_MAX {
            return policy("Excessively large number of partitions per request.");
        }
        if self.image().partition_count() + total as usize > PARTITIONS_MAX {
            return policy("The new partitions would exceed the cluster's partition limit.");
        }
        Ok(())
    }

    pub(super) fn plan(
        &self,
        topic: &CreatableTopic,
        planned: usize,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Result<ValidatedTopic, MetadataError> {
        let image = self.image();
        check_name(image, &topic.name)?;
        let configs = check_configs(self.config_sources(), topic)?;
        let partitions = if topic.assignments.is_empty() {
            self.place(topic, planned)?
        } else {
            assigned(image, topic)?
        };
        if configs.get("remote.storage.enable").is_some_and(|it| is_true(it)) {
            tiering::check_brokers(image, partitions.iter().flatten())
                .map_err(|error| MetadataError::new(ErrorCode::InvalidConfig, error))?;
        }
        // Brokers create the coordinators' topics on behalf of whichever client needs them first.
        if CoordinatorKind::of_topic(&topic.name).is_none() {
            self.mutations.admit(partitions.len())?;
        }
        Ok(ValidatedTopic {
            topic: ids::draw(ids, |id| image.topics.contains_key(id)),
            configs,
            partitions,
        })
    }

    /// Assigns replicas to a topic without a manual assignment.
    fn place(
        &self,
        topic: &CreatableTopic,
        planned: usize,
    ) -> Result<Vec<Vec<i32>>, MetadataError> {
        let factor = topic.replication_factor;
        if factor == 0 || factor < -1 {
            let text = "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(MetadataError::new(ErrorCode::InvalidReplicationFactor, text));
        }
        let partitions = topic.num_partitions;
        if partitions == 0 || partitions < -1 {
            let text = "Number of partitions was set to an invalid non-positive value.";
            return Err(MetadataError::new(ErrorCode::InvalidPartitions, text));
        }
        let factor = if factor == -1 { self.settings.replication_factor } else { factor };
        let partitions = if partitions == -1 { self.settings.num_partitions } else { partitions };
        assert!(partitions > 0, "num.partitions was checked at start");
        self.place_replicas(factor, partitions as usize, planned)
    }

    /// Assigns `factor` replicas to each of `count` partitions. `planned` partitions of the same
    /// request were placed before them.
    pub(super) fn place_replicas(
        &self,
        factor: i16,
        count: usize,
        planned: usize,
    ) -> Result<Vec<Vec<i32>>, MetadataError> {
        let image = self.image();
        let first = image.partition_count() + planned;
        let nearly_full = self.sessions.balancer.nearly_full.keys().copied();
        let avoided = self.unreachable_brokers().chain(nearly_full);
        placement::place(image, factor as usize, first, count, avoided)
    }

    fn describe(&self, name: &str, plan: &ValidatedTopic) -> CreatableTopicResult {
        let sources = self.config_sources();
        let config = |config: topic_config::EffectiveSetting| CreatableTopicConfigs {
            name: config.name.to_string(),
            value: Some(config.value),
            read_only: false,
            config_source: config.source as i8,
            is_sensitive: false,
        };
        let configs = sources.effective_all(Some(&plan.configs)).into_iter().map(config).collect();
        let factor = plan.partitions.first().map_or(0, Vec::len);
        CreatableTopicResult {
            name: name.to_string(),
            topic_id: plan.topic,
            error_code: ErrorCode::None,
            error_message: None,
            topic_config_error_code: ErrorCode::None,
            num_partitions: plan.partitions.len() as i32,
            replication_factor: factor as i16,
            configs: Some(configs),
        }
    }

    /// Appends a new topic's records in Kafka's order: Topic, its Configs, ClearElr if the topic
    /// sets `min.insync.replicas`, and its Partitions.
    pub(super) fn records_of(
        &self,
        name: &str,
        plan: ValidatedTopic,
        out: &mut Vec<MetadataRecord>,
    ) {
        let topic_id = plan.topic;
        out.push(MetadataRecord::Topic(TopicRecord { name: name.to_string(), topic_id }));
        let clears_elr = self.has_elr() && plan.configs.contains_key(MIN_INSYNC_REPLICAS);
        for (key, value) in plan.configs {
            out.push(MetadataRecord::Config(ConfigRecord {
                resource_type: RESOURCE_TOPIC,
                resource_name: name.to_string(),
                name: key,
                value: Some(value),
            }));
        }
        if clears_elr {
            out.push(MetadataRecord::ClearElr(ClearElrRecord { topic_name: name.to_string() }));
        }
        for (partition_id, replicas) in plan.partitions.into_iter().enumerate() {
            out.push(self.partition_record(topic_id, partition_id as i32, replicas));
        }
    }

    /// A new partition, whose active replicas are in sync. The first outside maintenance leads.
    pub(super) fn partition_record(
        &self,
        topic_id: Uuid,
        partition_id: i32,
        replicas: Vec<i32>,
    ) -> MetadataRecord {
        let image = self.image();
        let isr: Vec<i32> =
            replicas.iter().copied().filter(|id| image.brokers[id].is_active()).collect();
        let leader = elections::first_outside_maintenance(image, isr.iter().copied());
        MetadataRecord::Partition(PartitionRecord {
            partition_id,
            topic_id,
            leader: leader.expect("a new partition has an active replica"),
            isr,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: replicas
                .iter()
                .map(|id| elections::default_directory(image, *id))
                .collect(),
            replicas,
            ..Default::default()
        })
    }
}

/// Each name once, in the request's order; a duplicate name is rejected.
fn distinct_topics(
    request: &CreateTopicsRequest,
) -> impl Iterator<Item = (&CreatableTopic, Result<(), MetadataError>)> {
    let mut seen = BTreeMap::<&str, usize>::new();
    for topic in &request.topics {
        *seen.entry(&topic.name).or_default() += 1;
    }
    request.topics.iter().filter_map(move |topic| match seen.remove(topic.name.as_str())? {
        1 => Some((topic, Ok(()))),
        _ => Some((
            topic,
            Err(MetadataError::new(ErrorCode::InvalidRequest, "Duplicate topic name.")),
        )),
    })
}

fn check_name(image: &MetadataImage, name: &str) -> Result<(), MetadataError> {
    if name == METADATA_TOPIC {
        let text = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
        return Err(MetadataError::new(ErrorCode::InvalidRequest, text));
    }
    names::check_topic_name(name)
        .map_err(|error| MetadataError::new(ErrorCode::InvalidTopicException, error))?;
    if image.topic_ids.contains_key(name) {
        let text = format!("Topic '{name}' already exists.");
        return Err(MetadataError::new(ErrorCode::TopicAlreadyExists, text));
    }
    // A request's own topics may collide with each other, as in Kafka.
    if image.colliding_topic(name).is_some() {
        // Kafka names the other topic, which the client may not be allowed to see.
        let text =
            format!("Topic '{name}' collides with a topic that differs only in '.' and '_'.");
        return Err(MetadataError::new(ErrorCode::InvalidTopicException, text));
    }
    Ok(())
}

fn check_configs(
    sources: ConfigSources<'_>,
    topic: &CreatableTopic,
) -> Result<BTreeMap<String, String>, MetadataError> {
    let refuse = |error| MetadataError::new(ErrorCode::InvalidConfig, error);
    let nulls = topic.configs.iter().filter(|config| config.value.is_none());
    let nulls: BTreeSet<&str> = nulls.map(|config| config.name.as_str()).collect();
    if !nulls.is_empty() {
        let names: Vec<&str> = nulls.into_iter().collect();
        let text = format!("Null value not supported for topic configs: {}", names.join(","));
        return Err(MetadataError::new(ErrorCode::InvalidConfig, text));
    }
    let pairs = topic.configs.iter();
    let pairs = pairs.filter_map(|config| Some((config.name.as_str(), config.value.as_deref()?)));
    let configs: BTreeMap<&str, &str> = pairs.collect();
    topic_config::check(sources, &configs).map_err(refuse)?;
    tiering::check_switch(sources.image, &topic.name, &configs).map_err(refuse)?;
    Ok(configs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
}

/// Validates a topic's manual assignment, and returns the replicas of each partition.
fn assigned(image: &MetadataImage, topic: &CreatableTopic) -> Result<Vec<Vec<i32>>, MetadataError> {
    let given_twice = |what: &str| {
        let text =
            format!("A manual partition assignment was specified, but {what} was not set to -1.");
        Err(MetadataError::new(ErrorCode::InvalidRequest, text))
    };
    if topic.replication_factor != -1 {
        return given_twice("replication factor");
    }
    if topic.num_partitions != -1 {
        return given_twice("numPartitions");
    }
    let refuse = |text: String| Err(MetadataError::new(ErrorCode::InvalidReplicaAssignment, text));
    let mut partitions = BTreeMap::<i32, Vec<i32>>::new();
    let mut factor = None;
    for assignment in &topic.assignments {
        let number = assignment.partition_index;
        if partitions.contains_key(&number) {
            return refuse(format!(
                "Found multiple manual partition assignments for partition {number}"
            ));
        }
        check_replicas(image, assignment, factor)?;
        factor = Some(assignment.broker_ids.len());
        partitions.insert(number, assignment.broker_ids.clone());
    }
    if !partitions.keys().copied().eq(0..partitions.len() as i32) {
        return refuse("partitions should be a consecutive 0-based integer sequence".into());
    }
    Ok(partitions.into_values().collect())
}

/// Validates a manual assignment. `factor` is the replica count of the preceding partitions.
pub(super) fn check_replicas(
    image: &MetadataImage,
    assignment: &CreatableReplicaAssignment,
    factor: Option<usize>,
) -> Result<(), MetadataError> {
    check_assignment(image, &assignment.broker_ids, factor)?;
    let active = |id: &i32| image.brokers[id].is_active();
    if assignment.broker_ids.iter().any(active) {
        return Ok(());
    }
    let text = format!(
        "All brokers specified in the manual partition assignment for partition {} are fenced or \
         in controlled shutdown.",
        assignment.partition_index
    );
    Err(MetadataError::new(ErrorCode::InvalidReplicaAssignment, text))
}

pub(super) fn check_assignment(
    image: &MetadataImage,
    replicas: &[i32],
    factor: Option<usize>,
) -> Result<(), MetadataError> {
    const HEAD: &str = "The manual partition assignment includes";
    let refuse = |text| Err(MetadataError::new(ErrorCode::InvalidReplicaAssignment, text));
    let mut brokers = replicas.to_vec();
    brokers.sort_unstable();
    let count = brokers.len();
    if count == 0 {
        return refuse(format!("{HEAD} an empty replica list."));
    }
    for (at, broker) in brokers.iter().enumerate() {
        if !image.brokers.contains_key(broker) {
            return refuse(format!("{HEAD} broker {broker}, but no such broker is registered."));
        }
        if at > 0 && brokers[at - 1] == *broker {
            return refuse(format!("{HEAD} the broker {broker} more than once."));
        }
    }
    match factor {
        Some(factor) if factor != count => refuse(format!(
            "{HEAD} a partition with {count} replica(s), but this is not consistent with previous \
             partitions, which have {factor} replica(s)."
        )),
        _ => Ok(()),
    }
}

pub(super) fn too_large() -> MetadataError {
    let text = "Unable to perform excessively large batch operation.";
    MetadataError::new(ErrorCode::PolicyViolation, text)
}

fn refuse_all(request: &CreateTopicsRequest, refusal: &MetadataError) -> CreateTopicsResponse {
    let topics = distinct_topics(request).map(|(topic, _)| refused_topic(&topic.name, refusal));
    CreateTopicsResponse { throttle_time_ms: 0, topics: topics.collect() }
}

fn refused_topic(name: &str, refusal: &MetadataError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_string(),
        error_code: refusal.code,
        error_message: Some(refusal.message.clone()),
        ..Default::default()
    }
}
