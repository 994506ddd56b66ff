//! Metadata · key 3 · v0–13.  v4: automatic creation can be declined.  v10–12: topics by id
//! (KIP-516).
//!
//! Brokers are named by their addresses for the listener that the request came through. A partition
//! whose leader has no such listener has no leader for this client (LISTENER_NOT_FOUND from v6).
//!
//! As in Kafka, a topic is created automatically only after the answer, which says that the topic
//! is unknown. The client needs Describe and Create for that.

use std::collections::{BTreeSet, HashMap, HashSet};

use ringlog_metadata::access::AclOperation::{Create, Describe};
use ringlog_metadata::access::Resource;
use ringlog_metadata::image::TopicImage;
use ringlog_metadata::internal_topics::{CoordinatorKind, SCHEMAS_TOPIC, schemas_topic};
use ringlog_metadata::names;
use ringlog_wire::activity::is_from_tool;
use ringlog_wire::api::create_topics::CreatableTopic;
use ringlog_wire::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic, OPERATIONS_UNKNOWN,
};
use ringlog_wire::error::ErrorCode;

use super::{
    AuthorizedView, HandlerOutcome, MetadataCache, Request, ResponseTarget, find_coordinator,
};
use crate::forward::AutoTopicCreation;

/// The most topics that one request may auto-create. Further topics are reported as unknown until
/// the client retries.
const CREATED_PER_REQUEST_MAX: usize = 1000;

/// Answers a Metadata request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: MetadataRequest,
) -> HandlerOutcome {
    let to = request.response_target();
    if is_contradictory(request.version, &body) {
        let response = invalid_request(request.version, &body);
        return HandlerOutcome::Respond(to.respond(&response));
    }
    let (missing, refused) = to_create(view, request.version, &body);
    let mut response = build_response(view, to, &body, &refused);
    response.lacks_controller = is_from_tool(request.client_id) && view.lacks_controller();
    let encoded = to.respond(&response);
    if missing.is_empty() {
        return HandlerOutcome::Respond(encoded);
    }
    // A default that is not set on this broker is sent as -1, so that the controller decides.
    let defaults = &view.config().defaults;
    let if_set = |name| if defaults.set.contains_key(name) { defaults.number(name) } else { -1 };
    let topics = missing.into_iter().map(|name| match CoordinatorKind::of_topic(&name) {
        Some(kind) => find_coordinator::topic_of(view.config(), kind),
        // With the defaults of other topics, the registry would refuse its own.
        None if name == SCHEMAS_TOPIC => schemas_topic(defaults),
        None => CreatableTopic {
            name,
            num_partitions: if_set("num.partitions") as i32,
            replication_factor: if_set("default.replication.factor") as i16,
            ..CreatableTopic::default()
        },
    });
    HandlerOutcome::RespondAndCreate(
        encoded,
        Box::new(AutoTopicCreation::new(request, topics.collect())),
    )
}

/// Whether the request uses fields that its version does not allow (rule 59 of `wire/PROTOCOL.md`).
/// v10 and v11 can encode topic ids and null names, but do not support them. Later versions need an
/// id or a name.
fn is_contradictory(version: i16, body: &MetadataRequest) -> bool {
    let named_by = |topic: &MetadataRequestTopic| match version {
        ..12 => topic.name.is_some() && topic.topic_id.is_zero(),
        _ => topic.name.is_some() || !topic.topic_id.is_zero(),
    };
    !body.topics.iter().flatten().all(named_by)
}

/// Kafka's response to an invalid request: no brokers, and INVALID_REQUEST for every topic. A topic
/// with neither name nor id gets the same response here, while Kafka fails with
/// UNKNOWN_SERVER_ERROR.
fn invalid_request(version: i16, body: &MetadataRequest) -> MetadataResponse {
    let mut seen = HashSet::new();
    let fresh = body.topics.iter().flatten().filter(|t| seen.insert((&t.name, t.topic_id)));
    let topics = fresh.map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    let error_code = if version >= 13 { ErrorCode::InvalidRequest } else { ErrorCode::None };
    MetadataResponse { topics: topics.collect(), error_code, ..MetadataResponse::default() }
}

/// The requested topics that do not exist and may be auto-created, and those that only the
/// rights of the client prevent.
fn to_create(
    view: &AuthorizedView<'_>,
    version: i16,
    body: &MetadataRequest,
) -> (Vec<String>, HashMap<String, ErrorCode>) {
    let allowed = (version < 4 || body.allow_auto_topic_creation)
        && view.config().defaults.auto_create_topics_enable
        && !view.is_stopping();
    if !allowed {
        return Default::default();
    }
    let by_name = body.topics.iter().flatten().filter(|topic| topic.topic_id.is_zero());
    let mut missing = BTreeSet::new();
    let mut refused = HashMap::new();
    for name in by_name.filter_map(|topic| topic.name.as_deref()) {
        if refused.contains_key(name) || !view.is_missing(name) {
            continue;
        }
        if let Err(code) = view.guard.check_topic_or_cluster(Create, name) {
            refused.insert(name.to_string(), code);
        } else if missing.len() < CREATED_PER_REQUEST_MAX && names::check_topic_name(name).is_ok() {
            missing.insert(name);
        }
    }
    (missing.into_iter().map(String::from).collect(), refused)
}

fn build_response(
    view: &AuthorizedView<'_>,
    to: ResponseTarget,
    body: &MetadataRequest,
    refused: &HashMap<String, ErrorCode>,
) -> MetadataResponse {
    let brokers: Vec<_> = view
        .brokers(to.listener)
        .into_iter()
        .map(|broker| MetadataResponseBroker {
            node_id: broker.node_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
        })
        .collect();
    // Null asks for all topics. In v0, an empty list does.
    let mut topics: Vec<_> = match &body.topics {
        Some(topics) if to.version != 0 || !topics.is_empty() => {
            // List each topic only once, so that a small request cannot cause a huge response.
            let mut seen = HashSet::with_capacity(topics.len());
            let fresh = topics.iter().filter(|asked| {
                // The name beside an id is ignored.
                let name = asked.name.as_ref().filter(|_| asked.topic_id.is_zero());
                seen.insert((name, asked.topic_id))
            });
            fresh.map(|asked| topic_response(view, to, asked, refused)).collect()
        }
        _ => view.topics_from("").map(|(metadata, topic)| describe(to, metadata, topic)).collect(),
    };
    if body.include_topic_authorized_operations {
        // As in Kafka, unknown topic names get operations too, since they could be created.
        let hidden = [ErrorCode::UnknownTopicId, ErrorCode::TopicAuthorizationFailed];
        for topic in topics.iter_mut().filter(|it| !hidden.contains(&it.error_code)) {
            let resource = Resource::topic(topic.name.as_deref().unwrap_or_default());
            topic.topic_authorized_operations = view.guard.operations(resource);
        }
    }
    let controller_id = view.controller_id(to.listener);
    MetadataResponse {
        brokers,
        cluster_id: Some(view.cluster_id().into()),
        controller_id,
        topics,
        cluster_authorized_operations: if body.include_cluster_authorized_operations {
            view.guard.cluster_operations()
        } else {
            OPERATIONS_UNKNOWN
        },
        ..MetadataResponse::default()
    }
}

fn topic_response(
    view: &AuthorizedView<'_>,
    to: ResponseTarget,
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
        return match view.topic_with_id(Describe, asked.topic_id) {
            Ok((metadata, topic)) => describe(to, metadata, topic),
            Err(code) => MetadataResponseTopic { name: None, ..unknown(code) },
        };
    }
    let name = asked.name.as_deref().unwrap_or_default();
    match (view.topic(name), refused.get(name)) {
        (Err(code), _) => MetadataResponseTopic { is_internal: false, ..unknown(code) },
        (Ok(Some((metadata, topic))), _) => describe(to, metadata, topic),
        (Ok(None), Some(code)) => unknown(*code),
        _ if names::check_topic_name(name).is_err() => unknown(ErrorCode::InvalidTopicException),
        _ => unknown(ErrorCode::UnknownTopicOrPartition),
    }
}

fn describe(
    to: ResponseTarget,
    metadata: &MetadataCache,
    topic: &TopicImage,
) -> MetadataResponseTopic {
    let newest = metadata.newest().topics.get(&topic.id).map_or(topic, |it| it);
    let partitions = newest.partitions.iter().map(|(index, partition)| {
        let (leader_id, error_code) = match partition.leader {
            -1 => (-1, ErrorCode::LeaderNotAvailable),
            id if !metadata.lacks_listener(id, to.listener) => (id, ErrorCode::None),
            _ if to.version >= 6 => (-1, ErrorCode::ListenerNotFound),
            _ => (-1, ErrorCode::LeaderNotAvailable),
        };
        let (isr_nodes, offline_replicas) =
            metadata.isr_and_offline(topic.id, *index, partition, to.listener);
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
    MetadataResponseTopic {
        error_code: ErrorCode::None,
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: names::is_internal(&topic.name),
        partitions: partitions.collect(),
        ..MetadataResponseTopic::default()
    }
}
