//! Metadata · key 3 · v0–13.  v4: automatic creation can be declined.  v10–12: topics by id
//! (KIP-516).
//!
//! Brokers are named by their addresses for the listener that the request came through. A partition
//! whose leader has no such listener has no leader for this client (LISTENER_NOT_FOUND from v6).
//!
//! A topic that may be created automatically is created before the answer, so the client finds it
//! at once. Without an authorizer, all operations are reported as authorized (v8, [`operations`]).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ringlog_machines::coordinator::Kind;
use ringlog_machines::metadata::{TopicImage, names};
use ringlog_wire::Uuid;
use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicResult};
use ringlog_wire::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, ReplyTo, Request, World, find_coordinator, forward, operations};

/// The most topics that one request may auto-create. Further topics are reported as unknown until
/// the client retries.
const CREATED_PER_REQUEST_MAX: usize = 1000;

/// Answers a Metadata request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match MetadataRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let to = request.reply_to();
    if is_contradictory(request.version, &view) {
        let response = refused(request.version, &view);
        return Outcome::Reply(to.answer(&response));
    }
    let missing = to_create(world, request.version, &view);
    if missing.is_empty() {
        let response = answer(world, to, &view, &HashMap::new());
        return Outcome::Reply(to.answer(&response));
    }
    // A default that is not set on this broker is sent as -1, so that the controller decides.
    let defaults = &world.config.defaults;
    let if_set = |name| if defaults.set.contains_key(name) { defaults.number(name) } else { -1 };
    let topics = missing.into_iter().map(|name| match Kind::of_topic(&name) {
        Some(kind) => find_coordinator::topic_of(world, kind),
        None => CreatableTopic {
            name,
            num_partitions: if_set("num.partitions") as i32,
            replication_factor: if_set("default.replication.factor") as i16,
            ..CreatableTopic::default()
        },
    });
    forward::create_on_first_use(request, topics.collect(), move |world, results| {
        answer(world, to, &view, &refusals(results))
    })
}

/// Whether the request uses fields that its version does not allow (rule 59 of `wire/PROTOCOL.md`).
/// v10 and v11 can encode topic ids and null names, but do not support them. Later versions need an
/// id or a name.
fn is_contradictory(version: i16, view: &MetadataRequest) -> bool {
    let named_by = |topic: &MetadataRequestTopic| match version {
        ..12 => topic.name.is_some() && topic.topic_id.is_zero(),
        _ => topic.name.is_some() || !topic.topic_id.is_zero(),
    };
    !view.topics.iter().flatten().all(named_by)
}

/// Kafka's response to an invalid request: no brokers, and INVALID_REQUEST for every topic. A topic
/// with neither name nor id gets the same response here, while Kafka fails with
/// UNKNOWN_SERVER_ERROR.
fn refused(version: i16, view: &MetadataRequest) -> MetadataResponse {
    let mut seen = HashSet::new();
    let fresh = view.topics.iter().flatten().filter(|t| seen.insert((&t.name, t.topic_id)));
    let topics = fresh.map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    let error_code = if version >= 13 { ErrorCode::InvalidRequest } else { ErrorCode::None };
    MetadataResponse { topics: topics.collect(), error_code, ..MetadataResponse::default() }
}

/// The requested topics that do not exist and may be auto-created.
fn to_create(world: &World, version: i16, view: &MetadataRequest) -> Vec<String> {
    let allowed = (version < 4 || view.allow_auto_topic_creation)
        && world.config.defaults.auto_create_topics_enable
        && !world.stopping;
    if !allowed {
        return Vec::new();
    }
    let mut missing: Vec<String> = view
        .topics
        .iter()
        .flatten()
        .filter(|topic| topic.topic_id.is_zero())
        .filter_map(|topic| topic.name.clone())
        .filter(|name| world.image.topic_named(name).is_none())
        .filter(|name| names::check_topic_name(name).is_ok())
        // Share groups are not supported, so their internal topic is not created.
        .filter(|name| name != names::SHARE_STATE_TOPIC)
        .collect();
    missing.sort_unstable();
    missing.dedup();
    missing.truncate(CREATED_PER_REQUEST_MAX);
    missing
}

/// The error codes of the topics that the controller will never create. A lack of brokers is not
/// among them: as with Kafka, the client retries until enough brokers run.
fn refusals(results: Vec<CreatableTopicResult>) -> HashMap<String, ErrorCode> {
    use ErrorCode::{InvalidReplicationFactor, TopicAlreadyExists};
    let passing = [ErrorCode::None, TopicAlreadyExists, InvalidReplicationFactor];
    let refused = results.into_iter().filter(|topic| !passing.contains(&topic.error_code));
    refused.map(|topic| (topic.name, topic.error_code)).collect()
}

fn answer(
    world: &World,
    to: ReplyTo,
    view: &MetadataRequest,
    refused: &HashMap<String, ErrorCode>,
) -> MetadataResponse {
    let brokers: Vec<_> = world
        .brokers(to.listener)
        .into_iter()
        .map(|broker| MetadataResponseBroker {
            node_id: broker.node_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
        })
        .collect();
    let all = match &view.topics {
        None => true,
        Some(topics) => to.version == 0 && topics.is_empty(),
    };
    let mut topics: Vec<_> = match (&view.topics, all) {
        (Some(topics), false) => {
            // List each topic only once, so that a small request cannot cause a huge response.
            let mut seen = HashSet::new();
            let fresh = topics.iter().filter(|asked| seen.insert((&asked.name, asked.topic_id)));
            fresh.map(|asked| one(world, to, asked, refused)).collect()
        }
        _ => world.image.topics_by_name().map(|topic| describe(world, to, topic)).collect(),
    };
    if view.include_topic_authorized_operations {
        // As in Kafka, unknown topic names get operations too, since they could be created.
        for topic in topics.iter_mut().filter(|t| t.error_code != ErrorCode::UnknownTopicId) {
            topic.topic_authorized_operations = operations::TOPIC;
        }
    }
    let controller_id = world.controller_id(to.listener);
    MetadataResponse {
        brokers,
        cluster_id: Some(world.image.cluster_id.to_string()),
        controller_id,
        topics,
        cluster_authorized_operations: match view.include_cluster_authorized_operations {
            true => operations::CLUSTER,
            false => operations::UNKNOWN,
        },
        ..MetadataResponse::default()
    }
}

fn one(
    world: &World,
    to: ReplyTo,
    asked: &MetadataRequestTopic,
    refused: &HashMap<String, ErrorCode>,
) -> MetadataResponseTopic {
    let unknown = |error_code| MetadataResponseTopic {
        error_code,
        name: asked.name.clone(),
        topic_id: asked.topic_id,
        is_internal: asked.name.as_deref().is_some_and(names::is_internal),
        ..MetadataResponseTopic::default()
    };
    if !asked.topic_id.is_zero() {
        return match world.image.topic(asked.topic_id) {
            Some(topic) => describe(world, to, topic),
            None => MetadataResponseTopic { name: None, ..unknown(ErrorCode::UnknownTopicId) },
        };
    }
    let name = asked.name.as_deref().unwrap_or_default();
    match world.image.topic_named(name) {
        Some(topic) => describe(world, to, topic),
        None if names::check_topic_name(name).is_err() => unknown(ErrorCode::InvalidTopicException),
        None => unknown(refused.get(name).copied().unwrap_or(ErrorCode::UnknownTopicOrPartition)),
    }
}

fn describe(world: &World, to: ReplyTo, topic: &Arc<TopicImage>) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().map(|(index, partition)| {
        let (leader_id, error_code) = match partition.leader {
            -1 => (-1, ErrorCode::LeaderNotAvailable),
            id if !world.lacks_listener(id, to.listener) => (id, ErrorCode::None),
            _ if to.version >= 6 => (-1, ErrorCode::ListenerNotFound),
            _ => (-1, ErrorCode::LeaderNotAvailable),
        };
        let (isr_nodes, offline_replicas) =
            world.isr_and_offline(topic.id, *index, partition, to.listener);
        MetadataResponsePartition {
            error_code,
            partition_index: *index,
            leader_id,
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replicas.clone(),
            isr_nodes,
            offline_replicas,
        }
    });
    let id: Uuid = topic.id;
    MetadataResponseTopic {
        error_code: ErrorCode::None,
        name: Some(topic.name.to_string()),
        topic_id: id,
        is_internal: names::is_internal(&topic.name),
        partitions: partitions.collect(),
        ..MetadataResponseTopic::default()
    }
}
