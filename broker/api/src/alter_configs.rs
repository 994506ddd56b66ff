//! AlterConfigs · key 33 · v0–2, and IncrementalAlterConfigs · key 44 · v0–1.  They are flexible
//! from v2 and v1 respectively; the versions differ in nothing else.
//!
//! AlterConfigs replaces all the settings of a resource, and IncrementalAlterConfigs changes some.
//! As in Kafka, the broker checks the resources that concern brokers, and forwards those that it
//! has not refused. The controller decides on them ([`ringlog_controller::decisions`]).

use std::collections::HashMap;

use ringlog_controller::decisions::alter::{
    AlterConfigOp, Change, RESOURCE_BROKER_LOGGER, ResourceChange, check_before_forwarding,
    check_cordon_support, check_repetitions,
};
use ringlog_metadata::cluster::directories::{CORDONED, check_cordoned};
use ringlog_metadata::image::RESOURCE_BROKER;
use ringlog_metadata::{InvalidSetting, MetadataError};
use ringlog_wire::api::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use ringlog_wire::api::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::message::Message;

use super::{
    BadRequest, HandlerOutcome, MetadataCache, Request, broker_loggers, certificates, forward,
};
use crate::config_results::{Resource, build_response};
use crate::outcome::Check;

/// The result for each resource, by its type and its name in the metadata log.
type Results = HashMap<Resource, Result<(), MetadataError>>;

/// The resources of a request, after the broker's checks.
struct CheckedResources {
    /// Each resource as the client has named it, with its name in the log or its refusal.
    resources: Vec<(Resource, Result<String, MetadataError>)>,
}

/// Checks that this broker is asked to cordon only its own log directories (KIP-1066).
fn check_cordons(metadata: &MetadataCache, change: &ResourceChange) -> Result<(), MetadataError> {
    let is_own =
        change.kind == RESOURCE_BROKER && change.name == Ok(metadata.config.node_id.to_string());
    let added = change
        .changes
        .iter()
        .filter(|(name, op, _)| name == CORDONED && *op != AlterConfigOp::Subtract);
    let mut values = added.filter(|_| is_own).filter_map(|(.., value)| value.as_deref());
    let checked = values.try_for_each(|value| check_cordoned(value, &metadata.config.log_dirs));
    checked.map_err(|why| MetadataError::new(ErrorCode::InvalidRequest, why))
}

impl CheckedResources {
    fn new(
        metadata: &MetadataCache,
        named: impl Iterator<Item = Resource>,
        changes: &[ResourceChange],
    ) -> CheckedResources {
        let check = |(change, once): (&ResourceChange, Result<(), MetadataError>)| {
            once.and_then(|()| check_before_forwarding(change))?;
            check_cordons(metadata, change)?;
            check_cordon_support(&metadata.image, change)?;
            Ok(change.name.clone().expect("a resource with an invalid name is refused"))
        };
        CheckedResources {
            resources: named
                .zip(changes.iter().zip(check_repetitions(changes)).map(check))
                .collect(),
        }
    }

    /// Removes the refused resources from the request's `list`. `name` finds a resource's name.
    fn keep_accepted<R>(&self, list: &mut Vec<R>, name: fn(&mut R) -> &mut String) {
        let mut verdicts = self.resources.iter().map(|(_, verdict)| verdict);
        list.retain_mut(|resource| {
            let accepted = verdicts.next().and_then(|it| it.as_ref().ok());
            accepted.map(|accepted| name(resource).clone_from(accepted)).is_some()
        });
    }

    /// The check of the TLS settings among the accepted `changes`, if there are any.
    fn tls_check(
        &self,
        metadata: &MetadataCache,
        changes: &[ResourceChange],
        replaces: bool,
    ) -> Option<Check> {
        let accepted = changes.iter().zip(&self.resources).filter(|(_, it)| it.1.is_ok());
        certificates::check(metadata, accepted.map(|(change, _)| change), replaces)
    }

    /// Forwards `body` unless all resources are refused or `check` fails, and merges the results.
    fn forward<R: Message + Send + 'static>(
        self,
        request: &Request<'_>,
        body: &impl Message,
        check: Option<Check>,
        results_of: fn(R) -> Results,
    ) -> HandlerOutcome {
        let to = request.response_target();
        let is_needed = self.resources.iter().any(|(_, verdict)| verdict.is_ok());
        let respond = move |results: Result<Results, MetadataError>| {
            let merge = |((kind, given), verdict): (Resource, Result<String, MetadataError>)| {
                let result = verdict.and_then(|name| {
                    let found = results.as_ref().map_err(Clone::clone)?.get(&(kind, name));
                    let text = "The controller has given no result for this resource.";
                    found
                        .cloned()
                        .unwrap_or(Err(MetadataError::new(ErrorCode::UnknownServerError, text)))
                });
                ((kind, given), result)
            };
            build_response(to, self.resources.into_iter().map(merge))
        };
        if !is_needed {
            return HandlerOutcome::Respond(respond(Ok(Results::new())));
        }
        let bytes = request.body.len();
        let then = move |_: &MetadataCache, response: Result<R, MetadataError>| {
            HandlerOutcome::respond_by_size(bytes, move || respond(response.map(results_of)))
        };
        let mut outcome = forward::call(request, request.api, request.version, body, then);
        if let HandlerOutcome::Forward(wrapped, _) = &mut outcome {
            wrapped.check = check;
        }
        outcome
    }
}

fn result_of(code: ErrorCode, message: Option<String>) -> Result<(), MetadataError> {
    if code.is_none() { Ok(()) } else { Err(MetadataError::new(code, message.unwrap_or_default())) }
}

/// Answers an AlterConfigs request.
pub fn replace(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    let mut body: AlterConfigsRequest = match read(request) {
        Ok(body) => body,
        Err(why) => return why.into(),
    };
    let changes = body.resources.iter().map(|it| ResourceChange {
        kind: it.resource_type,
        name: name_inside(metadata, it.resource_type, &it.resource_name),
        changes: it
            .configs
            .iter()
            .map(|it| (it.name.clone(), AlterConfigOp::Set, it.value.clone()))
            .collect(),
    });
    let named = body.resources.iter().map(|it| (it.resource_type, it.resource_name.clone()));
    let changes: Vec<_> = changes.collect();
    let checked = CheckedResources::new(metadata, named, &changes);
    let check = checked.tls_check(metadata, &changes, true);
    checked.keep_accepted(&mut body.resources, |it| &mut it.resource_name);
    checked.forward(request, &body, check, |response: AlterConfigsResponse| {
        let results = response.responses.into_iter().map(|it| {
            ((it.resource_type, it.resource_name), result_of(it.error_code, it.error_message))
        });
        results.collect()
    })
}

/// Answers an IncrementalAlterConfigs request.
pub fn change(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    let mut body: IncrementalAlterConfigsRequest = match read(request) {
        Ok(body) => body,
        Err(why) => return why.into(),
    };
    let changes = body.resources.iter().map(|resource| {
        let changes = resource.configs.iter();
        let changes = changes.map(|it| {
            (it.name.clone(), AlterConfigOp::from_code(it.config_operation), it.value.clone())
        });
        let kind = resource.resource_type;
        let name = &resource.resource_name;
        let changes: Vec<_> = changes.collect();
        let name = match name.parse::<i32>() {
            // A broker that has died during a move cannot remove its own throttle.
            Ok(id @ 0..) if kind == RESOURCE_BROKER && removes_throttle(&changes) => {
                Ok(id.to_string())
            }
            _ => name_inside(metadata, kind, name),
        };
        ResourceChange { kind, name, changes }
    });
    let changes: Vec<_> = changes.collect();
    let named = body.resources.iter().map(|it| (it.resource_type, it.resource_name.clone()));
    if let [loggers @ ResourceChange { kind: RESOURCE_BROKER_LOGGER, .. }] = &changes[..] {
        let result = broker_loggers::alter(&metadata.auditor(request), loggers, body.validate_only);
        return HandlerOutcome::Respond(build_response(
            request.response_target(),
            named.zip([result]),
        ));
    }
    let checked = CheckedResources::new(metadata, named, &changes);
    let check = checked.tls_check(metadata, &changes, false);
    checked.keep_accepted(&mut body.resources, |it| &mut it.resource_name);
    checked.forward(request, &body, check, |response: IncrementalAlterConfigsResponse| {
        let results = response.responses.into_iter().map(|it| {
            ((it.resource_type, it.resource_name), result_of(it.error_code, it.error_message))
        });
        results.collect()
    })
}

/// Whether the changes delete rates of replication, and do nothing else.
fn removes_throttle(changes: &[Change]) -> bool {
    let is_removal = |(name, op, _): &Change| {
        *op == AlterConfigOp::Delete && name.ends_with(".replication.throttled.rate")
    };
    !changes.is_empty() && changes.iter().all(is_removal)
}

/// Decodes a request.
fn read<Q: Message>(request: &Request<'_>) -> Result<Q, BadRequest> {
    forward::check_size(request)?;
    Q::read(request.version, request.body)
        .map_err(|error| BadRequest::Malformed { api: request.api.name, error })
}

/// The name under which a resource is stored in the metadata log, or the reason why the name is
/// invalid.
fn name_inside(metadata: &MetadataCache, kind: i8, name: &str) -> Result<String, InvalidSetting> {
    let is_of_node = kind == RESOURCE_BROKER || kind == RESOURCE_BROKER_LOGGER;
    if !is_of_node || (name.is_empty() && kind == RESOURCE_BROKER) {
        return Ok(name.to_string());
    }
    let Ok(id) = name.parse::<i32>() else {
        return Err(InvalidSetting(format!("Node id must be an integer, but it is: {name}")));
    };
    let own = metadata.config.node_id;
    if id == own {
        return Ok(own.to_string());
    }
    Err(InvalidSetting(match kind {
        RESOURCE_BROKER => format!("Unexpected broker id, expected {own}, but received {id}"),
        _ => format!("Unexpected node id. Expected {own}, but received {id}"),
    }))
}
