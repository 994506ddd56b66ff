//! ListConfigResources · key 74 · v0–1.  v1: filters by resource type. v0 lists only client metrics
//! subscriptions, of which there are none.
//!
//! Every topic and every broker is listed, and the groups that have settings of their own.

use ringlog_controller::decisions::alter::{RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS};
use ringlog_metadata::group_config;
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use ringlog_wire::api::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, Request};

/// The resource types, in the order in which Kafka lists them.
const KINDS: [i8; 5] = [
    RESOURCE_GROUP,
    RESOURCE_CLIENT_METRICS,
    RESOURCE_BROKER_LOGGER,
    RESOURCE_BROKER,
    RESOURCE_TOPIC,
];

/// Answers a ListConfigResources request.
pub fn handle(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: ListConfigResourcesRequest,
) -> HandlerOutcome {
    let asked = match request.version {
        0 => vec![RESOURCE_CLIENT_METRICS],
        _ => body.resource_types,
    };
    let mut response = ListConfigResourcesResponse::default();
    if asked.iter().any(|kind| !KINDS.contains(kind)) {
        response.error_code = ErrorCode::UnsupportedVersion;
    } else {
        let wanted = KINDS.iter().filter(|kind| asked.is_empty() || asked.contains(kind));
        response.config_resources = wanted.flat_map(|kind| resources(metadata, *kind)).collect();
    }
    let to = request.response_target();
    HandlerOutcome::Respond(to.respond(&response))
}

fn resources(metadata: &MetadataCache, kind: i8) -> Vec<ConfigResource> {
    let resource = |name: &str| ConfigResource { resource_name: name.into(), resource_type: kind };
    match kind {
        RESOURCE_TOPIC => metadata.image.topic_ids.keys().map(|name| resource(name)).collect(),
        RESOURCE_BROKER | RESOURCE_BROKER_LOGGER => {
            let brokers = metadata.image.brokers.values().filter(|broker| !broker.fenced);
            brokers.map(|broker| resource(&broker.id.to_string())).collect()
        }
        RESOURCE_GROUP => group_config::configured_groups(&metadata.image).map(resource).collect(),
        _ => Vec::new(),
    }
}
