//! DescribeConfigs · key 32 · v1–4.  v1: sources and synonyms.  v3: types and documentation.
//!
//! Any shard answers, from its image and the configuration. So does a controller, for itself
//! (KIP-919). Broker loggers are those of [`ringlog_metrics::loggers`]. There are no client metrics
//! subscriptions, so these have no settings.

use std::collections::{BTreeMap, HashSet};

use ringlog_controller::decisions::alter::{RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS};
use ringlog_metadata::access::AclOperation::DescribeConfigs;
use ringlog_metadata::describe::{ConfigEntry, InheritedConfigs, RequestedConfigs};
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use ringlog_metadata::topic_config::{ConfigSource, ConfigSources};
use ringlog_metadata::{MetadataError, names};
use ringlog_shard::buf::Slice;
use ringlog_wire::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResult, DescribeConfigsSynonym,
};
use ringlog_wire::codec::Writer;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::message::{FieldEncoding, Message, Wire};

use super::{
    AuthorizedView, EncodedResponse, HandlerOutcome, MetadataCache, Request, screens, topology,
};
use crate::controller::{ControllerCall, ControllerOutcome, Handled};
use crate::guard::message_of;
use crate::pieces::DESCRIBED_RESOURCES_MAX;

/// The bytes of a response after which further resources get an error. Only very long values reach
/// it, because a broker cuts a request for many resources into [pieces](crate::pieces).
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// `ConfigSource` of a broker logger's level.
const SOURCE_LOGGER: i8 = 6;

/// The broker's static settings, computed on first use.
type Statics = Option<BTreeMap<String, String>>;

/// Answers a DescribeConfigs request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DescribeConfigsRequest,
) -> HandlerOutcome {
    let mut statics = None;
    let mut inherited = InheritedConfigs::default();
    HandlerOutcome::Respond(build_response(request, &body, |resource| {
        describe(view, &body, resource, &mut statics, &mut inherited)
    }))
}

/// Answers a DescribeConfigs request on a controller's listener. The quorum runs on the same
/// thread, so only the first [`DESCRIBED_RESOURCES_MAX`] resources are described.
pub fn handle_on_controller(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let body = DescribeConfigsRequest::read(request.version, request.body)?;
    let guard = call.policy.guard(request);
    let mut allowed = 0..DESCRIBED_RESOURCES_MAX;
    let mut inherited = InheritedConfigs::default();
    let describe = |resource: &DescribeConfigsResource| {
        let guarded = screens::of_settings(resource.resource_type, &resource.resource_name);
        match guard.check(DescribeConfigs, guarded) {
            Err(code) => Err(MetadataError::new(code, message_of(code))),
            Ok(()) if allowed.next().is_some() => {
                entries_of(call.node().config_sources(), &body, resource, &mut inherited)
            }
            Ok(()) => {
                Err(MetadataError::new(ErrorCode::InvalidRequest, "Ask a broker for so many."))
            }
        }
    };
    Ok(ControllerOutcome::Now(build_response(request, &body, describe).bytes))
}

/// Encodes each result at once, because it takes far less memory that way.
fn build_response(
    request: &Request<'_>,
    body: &DescribeConfigsRequest,
    mut describe: impl FnMut(&DescribeConfigsResource) -> Result<Vec<ConfigEntry>, MetadataError>,
) -> EncodedResponse<Slice> {
    // Describe a duplicate resource only once, as Metadata does with topics.
    let mut seen = HashSet::new();
    let asked = body.resources.iter().filter(|resource| {
        seen.insert((resource.resource_type, &resource.resource_name, &resource.configuration_keys))
    });
    let asked: Vec<_> = asked.collect();
    let flexible = request.api.is_flexible(request.version);
    let form = FieldEncoding { version: request.version, flexible, nullable: false };
    let mut errors = Vec::new();
    let bytes = request.response_target().frame(|out| {
        out.put_i32(0);
        out.put_count(flexible, Some(asked.len()));
        for resource in asked {
            let entries = match out.len() {
                ..RESPONSE_BYTES_MAX => describe(resource),
                _ => Err(MetadataError::new(ErrorCode::InvalidRequest, "Ask for fewer resources.")),
            };
            let result = result_of(body, resource, entries);
            result.visit_errors(&mut |code| errors.push(code));
            Wire::encode(&result, form, out);
        }
        if flexible {
            out.put_uvarint(0);
        }
    });
    EncodedResponse { errors, ..EncodedResponse::from(bytes) }
}

fn describe(
    view: &AuthorizedView<'_>,
    body: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    statics: &mut Statics,
    inherited: &mut InheritedConfigs,
) -> Result<Vec<ConfigEntry>, MetadataError> {
    let guarded = screens::of_settings(resource.resource_type, &resource.resource_name);
    let metadata = view
        .open(DescribeConfigs, guarded)
        .map_err(|code| MetadataError::new(code, message_of(code)))?;
    let mut sources = metadata.config_sources();
    if resource.resource_type == RESOURCE_BROKER && !resource.resource_name.is_empty() {
        sources.statics = statics.get_or_insert_with(|| statics_of(metadata));
    }
    entries_of(sources, body, resource, inherited)
}

/// All that the broker tells about the settings with which it was started.
fn statics_of(metadata: &MetadataCache) -> BTreeMap<String, String> {
    // A broker that joins after the last Apache broker has left learns from this one.
    let mut statics = topology::statics(&metadata.config);
    let learned = metadata.holds.unresolved(metadata.config_sources());
    statics.extend(learned.map(|(_, it)| (it.name.to_string(), it.value.clone())));
    statics
}

fn result_of(
    body: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    entries: Result<Vec<ConfigEntry>, MetadataError>,
) -> DescribeConfigsResult {
    let (error_code, error_message, configs) = match entries {
        Ok(entries) => (ErrorCode::None, String::new(), entries),
        Err(error) => (error.code, error.message, Vec::new()),
    };
    DescribeConfigsResult {
        error_code,
        error_message: Some(error_message),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs: configs.into_iter().map(|entry| told(body, resource, entry)).collect(),
    }
}

fn entries_of(
    sources: ConfigSources<'_>,
    body: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    inherited: &mut InheritedConfigs,
) -> Result<Vec<ConfigEntry>, MetadataError> {
    let name = resource.resource_name.as_str();
    let wanted = RequestedConfigs::new(resource.configuration_keys.as_deref())
        .with_documentation(body.include_documentation)
        .with_synonyms(body.include_synonyms);
    let invalid = |text: String| MetadataError::new(ErrorCode::InvalidRequest, text);
    match resource.resource_type {
        RESOURCE_TOPIC => {
            names::check_topic_name(name)
                .map_err(|error| MetadataError::new(ErrorCode::InvalidTopicException, error))?;
            if sources.image.topic_named(name).is_none() {
                return Err(MetadataError::new(ErrorCode::UnknownTopicOrPartition, String::new()));
            }
            Ok(sources.describe_topic(name, &wanted, inherited))
        }
        RESOURCE_BROKER if name.is_empty() => Ok(sources.describe_brokers(&wanted)),
        RESOURCE_BROKER => {
            let own = sources.node_id;
            check_broker_id(own, name, |id| {
                format!("Unexpected broker id, expected {own} or empty string, but received {id}")
            })?;
            Ok(sources.describe_broker(&wanted))
        }
        RESOURCE_BROKER_LOGGER if name.is_empty() => {
            Err(invalid("Broker id must not be empty".into()))
        }
        RESOURCE_BROKER_LOGGER => {
            let own = sources.node_id;
            check_broker_id(own, name, |id| {
                format!("Unexpected broker id, expected {own} but received {id}")
            })?;
            let loggers = ringlog_metrics::loggers::lock();
            let all = loggers.iter().flat_map(|loggers| loggers.all());
            let asked = all.filter(|(name, _)| wanted.has(name));
            Ok(asked.map(|(name, level)| logger(name, level)).collect())
        }
        RESOURCE_CLIENT_METRICS if name.is_empty() => {
            Err(invalid("Client metrics subscription name must not be empty".into()))
        }
        RESOURCE_GROUP if name.is_empty() => Err(invalid("Group name must not be empty".into())),
        RESOURCE_GROUP => Ok(sources.describe_group(name, &wanted)),
        RESOURCE_CLIENT_METRICS => Ok(Vec::new()),
        kind => Err(invalid(format!("Unknown resource type {kind}"))),
    }
}

/// Checks that `name` is this broker's id.
fn check_broker_id(
    own: i32,
    name: &str,
    unexpected: impl Fn(i32) -> String,
) -> Result<(), MetadataError> {
    let why = match name.parse::<i32>() {
        Ok(id) if id == own => return Ok(()),
        Ok(id) => unexpected(id),
        Err(_) => format!("Broker id must be an integer, but it is: {name}"),
    };
    Err(MetadataError::new(ErrorCode::InvalidRequest, why))
}

fn told(
    body: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    entry: ConfigEntry,
) -> DescribeConfigsResourceResult {
    let synonyms = entry.synonyms.into_iter().map(|synonym| DescribeConfigsSynonym {
        name: synonym.name,
        value: synonym.value,
        source: synonym.source as i8,
    });
    DescribeConfigsResourceResult {
        name: entry.name,
        value: entry.value,
        read_only: entry.read_only,
        config_source: match resource.resource_type {
            RESOURCE_BROKER_LOGGER => SOURCE_LOGGER,
            _ => entry.source as i8,
        },
        is_sensitive: entry.is_sensitive,
        synonyms: if body.include_synonyms { synonyms.collect() } else { Vec::new() },
        config_type: entry.config_type,
        documentation: if body.include_documentation {
            Some(entry.documentation.unwrap_or_default())
        } else {
            None
        },
    }
}

/// A logger and its level, as a setting.
fn logger(name: &str, level: &str) -> ConfigEntry {
    ConfigEntry {
        name: name.into(),
        value: Some(level.into()),
        read_only: false,
        source: ConfigSource::Static,
        is_sensitive: false,
        synonyms: Vec::new(),
        config_type: 0,
        documentation: None,
    }
}
