//! The [screens](crate::right::Screen) of the requests that change topics and settings.
//!
//! They run on the broker, before it validates or forwards anything, and again on the controller.
//! The error codes are those of Kafka's controller.

use std::collections::{BTreeMap, HashSet};

use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs,
};
use ringlog_metadata::access::Resource;
use ringlog_metadata::image::{RESOURCE_GROUP, RESOURCE_TOPIC};
use ringlog_wire::api::alter_configs::{self, AlterConfigsRequest, AlterConfigsResponse};
use ringlog_wire::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ringlog_wire::api::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::api::incremental_alter_configs::{
    self as incremental, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ringlog_wire::message::Message;
use ringlog_wire::{DecodeError, ErrorCode, Uuid, frame, header};

use crate::Request;
use crate::guard::{AccessGuard, message_of};
use crate::right::AuthorizedPart;

type Screening = Result<AuthorizedPart, DecodeError>;

const REFUSED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Gives the handler `allowed`, and lets `complete` change the handler's response.
pub(crate) fn screened<R: Message>(
    request: &Request<'_>,
    allowed: &impl Message,
    complete: impl FnOnce(&mut R) + Send + 'static,
) -> Screening {
    let to = request.response_target();
    let mut body = Vec::new();
    allowed.write(to.version, &mut body);
    let complete = move |encoded: Vec<u8>| {
        let response = encoded.get(frame::SIZE_BYTES..).and_then(|bytes| {
            let (_, body) = header::parse_response(to.api, to.version, bytes).ok()?;
            R::read(to.version, body).ok()
        });
        // A reply without bytes closes the connection.
        let Some(mut response) = response else { return Vec::new().into() };
        complete(&mut response);
        to.respond(&response)
    };
    Ok(AuthorizedPart { body, complete: Box::new(complete) })
}

/// Takes the topics that are not allowed out of `topics`, and returns each of their names once.
fn take_refused<T>(
    topics: &mut Vec<T>,
    name: impl Fn(&T) -> &String,
    is_allowed: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut seen = HashSet::new();
    let refused = topics.extract_if(.., |topic| !is_allowed(name(topic)));
    refused.map(|topic| name(&topic).clone()).filter(|it| seen.insert(it.clone())).collect()
}

/// Screens CreateTopics. The response describes a new topic only to a client with DescribeConfigs.
pub fn create_topics(
    guard: &AccessGuard<'_>,
    _: &MetadataImage,
    request: &Request<'_>,
) -> Screening {
    let mut body = CreateTopicsRequest::read(request.version, request.body)?;
    let may_create = |name: &str| guard.check_topic_or_cluster(Create, name).is_ok();
    let refused = take_refused(&mut body.topics, |it| &it.name, may_create);
    let names = body.topics.iter().map(|it| &it.name);
    let hidden = names.filter(|name| !guard.allows(DescribeConfigs, Resource::topic(name)));
    let hidden: HashSet<String> = hidden.cloned().collect();
    screened(request, &body, move |response: &mut CreateTopicsResponse| {
        let created = response.topics.iter_mut().filter(|it| it.error_code.is_none());
        for topic in created.filter(|it| hidden.contains(&it.name)) {
            topic.num_partitions = -1;
            topic.replication_factor = -1;
            topic.configs = Some(Vec::new());
            topic.topic_config_error_code = REFUSED;
        }
        response.topics.extend(refused.into_iter().map(|name| CreatableTopicResult {
            name,
            error_code: REFUSED,
            error_message: Some(message_of(REFUSED).into()),
            ..Default::default()
        }));
    })
}

/// Screens CreatePartitions.
pub fn create_partitions(
    guard: &AccessGuard<'_>,
    _: &MetadataImage,
    request: &Request<'_>,
) -> Screening {
    let mut body = CreatePartitionsRequest::read(request.version, request.body)?;
    let may_alter = |name: &str| guard.check(Alter, Resource::topic(name)).is_ok();
    let refused = take_refused(&mut body.topics, |it| &it.name, may_alter);
    screened(request, &body, |response: &mut CreatePartitionsResponse| {
        let result =
            |name| CreatePartitionsTopicResult { name, error_code: REFUSED, error_message: None };
        response.results.extend(refused.into_iter().map(result));
    })
}

/// Screens DeleteTopics. Only a client with Describe learns whether a name exists, or which name
/// an id has.
pub fn delete_topics(
    guard: &AccessGuard<'_>,
    image: &MetadataImage,
    request: &Request<'_>,
) -> Screening {
    let mut body = DeleteTopicsRequest::read(request.version, request.body)?;
    let may_delete_all = guard.allows(Delete, Resource::CLUSTER);
    let guard = if may_delete_all { guard.lifted() } else { *guard };
    let mut refused = BTreeMap::new();
    let mut admit = |name: Option<&String>, id: Uuid| {
        let (shown, code) = match (name, image.topic(id)) {
            (Some(name), _) if id.is_zero() => {
                let topic = Resource::topic(name);
                match guard.check(Describe, topic).and_then(|()| guard.check(Delete, topic)) {
                    Ok(()) => return true,
                    Err(_)
                        if guard.allows(Describe, topic) && image.topic_named(name).is_none() =>
                    {
                        (Some(name.clone()), ErrorCode::UnknownTopicOrPartition)
                    }
                    Err(code) => (Some(name.clone()), code),
                }
            }
            (None, Some(known)) if guard.check(Delete, Resource::topic(&known.name)).is_err() => {
                let is_visible = guard.allows(Describe, Resource::topic(&known.name));
                (is_visible.then(|| known.name.to_string()), REFUSED)
            }
            // The controller refuses an unknown id, and an entry with both a name and an id.
            _ => return true,
        };
        refused.insert((shown, id), code);
        false
    };
    body.topic_names.retain(|name| admit(Some(name), Uuid::ZERO));
    body.topics.retain(|topic| admit(topic.name.as_ref(), topic.topic_id));
    screened(request, &body, |response: &mut DeleteTopicsResponse| {
        let result = |((name, topic_id), error_code)| DeletableTopicResult {
            name,
            topic_id,
            error_code,
            error_message: None,
        };
        response.responses.extend(refused.into_iter().map(result));
    })
}

/// The resource whose ACLs guard a set of settings. Those of brokers, loggers and client metrics
/// belong to the cluster.
pub fn of_settings(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        RESOURCE_TOPIC => Resource::topic(name),
        RESOURCE_GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    }
}

/// Defines the screen of one of the two APIs that change settings. Their messages are different
/// types with the same fields.
macro_rules! settings_screen {
    ($(#[$doc:meta])* $name:ident, $request:ty, $response:ty, $module:ident) => {
        $(#[$doc])*
        pub fn $name(
            guard: &AccessGuard<'_>,
            _: &MetadataImage,
            request: &Request<'_>,
        ) -> Screening {
            let mut body = <$request>::read(request.version, request.body)?;
            let mut refused = Vec::new();
            body.resources.retain(|it| {
                let resource = of_settings(it.resource_type, &it.resource_name);
                let Err(error_code) = guard.check(AlterConfigs, resource) else { return true };
                refused.push($module::AlterConfigsResourceResponse {
                    error_code,
                    error_message: Some(message_of(error_code).into()),
                    resource_type: it.resource_type,
                    resource_name: it.resource_name.clone(),
                });
                false
            });
            screened(request, &body, |response: &mut $response| response.responses.extend(refused))
        }
    };
}

settings_screen! {
    /// Screens AlterConfigs.
    replace_configs, AlterConfigsRequest, AlterConfigsResponse, alter_configs
}

settings_screen! {
    /// Screens IncrementalAlterConfigs.
    change_configs, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, incremental
}
