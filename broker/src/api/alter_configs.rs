//! AlterConfigs · key 33 · v0–2, and IncrementalAlterConfigs · key 44 · v0–1.  They are flexible
//! from v2 and v1 respectively; the versions differ in nothing else.
//!
//! AlterConfigs replaces all the settings of a resource, and IncrementalAlterConfigs changes some.
//! The controller decides ([`ringlog_machines::controller`]). The response is sent once every shard
//! has applied the new settings.

use ringlog_machines::controller::Reply;
use ringlog_machines::controller::alter::{
    ConfigChanges, Op, RESOURCE_BROKER_LOGGER, ResourceChange, check_before_forwarding,
};
use ringlog_machines::controller::request::ControllerRequest;
use ringlog_machines::metadata::image::RESOURCE_BROKER;
use ringlog_wire::api::alter_configs::AlterConfigsRequest;
use ringlog_wire::api::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ringlog_wire::error::ErrorCode;

use super::config_results::{Resource, reply};
use super::outcome::{ControllerCall, error_of};
use super::{Outcome, Request, World, broker_loggers, forward};

/// Passes an AlterConfigs request to the controller.
pub fn replace(world: &World, request: &Request<'_>) -> Outcome {
    let view = match AlterConfigsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let elements = view.resources.iter().map(|resource| 1 + resource.configs.len()).sum();
    let Some(bytes) = request.bytes_with(elements) else {
        return Outcome::too_many_elements(request.api);
    };
    let mut ask =
        ConfigChanges { replace: true, validate_only: view.validate_only, ..Default::default() };
    let mut named = Vec::with_capacity(view.resources.len());
    for resource in view.resources {
        let configs = resource.configs.into_iter();
        let changes = configs.map(|config| (config.name, Op::Set, config.value)).collect();
        ask.resources.push(ResourceChange {
            kind: resource.resource_type,
            name: name_inside(world, resource.resource_type, &resource.resource_name),
            changes,
        });
        named.push((resource.resource_type, resource.resource_name));
    }
    pass_on(world, request, ask, named, bytes)
}

/// Passes an IncrementalAlterConfigs request to the controller.
pub fn change(world: &World, request: &Request<'_>) -> Outcome {
    let view = match IncrementalAlterConfigsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let elements = view.resources.iter().map(|resource| 1 + resource.configs.len()).sum();
    let Some(bytes) = request.bytes_with(elements) else {
        return Outcome::too_many_elements(request.api);
    };
    let mut ask = ConfigChanges { validate_only: view.validate_only, ..Default::default() };
    let mut named = Vec::with_capacity(view.resources.len());
    for resource in view.resources {
        let changes = resource
            .configs
            .into_iter()
            .map(|config| (config.name, Op::from_code(config.config_operation), config.value));
        ask.resources.push(ResourceChange {
            kind: resource.resource_type,
            name: name_inside(world, resource.resource_type, &resource.resource_name),
            changes: changes.collect(),
        });
        named.push((resource.resource_type, resource.resource_name));
    }
    pass_on(world, request, ask, named, bytes)
}

fn pass_on(
    world: &World,
    request: &Request<'_>,
    changes: ConfigChanges,
    named: Vec<Resource>,
    bytes: usize,
) -> Outcome {
    let to = request.reply_to();
    if let [resource] = &changes.resources[..]
        && resource.kind == RESOURCE_BROKER_LOGGER
        && !changes.replace
    {
        let result = broker_loggers::alter(resource, changes.validate_only);
        return Outcome::Reply(reply(to, named.into_iter().zip([result])));
    }
    if world.config.cluster.is_some() {
        let results: Vec<_> = changes.resources.iter().map(check_before_forwarding).collect();
        if results.iter().all(Result::is_ok) {
            return forward::handle(request);
        }
        // A request is forwarded whole or not at all.
        let text = "Not changed, because another resource of the request is invalid.";
        let skipped = |()| Err((ErrorCode::InvalidRequest, text.to_string()));
        let results = results.into_iter().map(|result| result.and_then(skipped));
        return Outcome::Reply(reply(to, named.into_iter().zip(results)));
    }
    let respond = Box::new(move |_: &World, answer| {
        let results = match answer {
            Ok(Reply::AlterConfigs(results)) => results,
            other => {
                let code = error_of(other);
                vec![Err((code, code.name().to_string())); named.len()]
            }
        };
        assert!(named.len() == results.len(), "a result for each resource");
        reply(to, named.into_iter().zip(results))
    });
    Outcome::CallController(ControllerCall {
        subrequest: ControllerRequest::AlterConfigs(changes),
        bytes,
        respond,
    })
}

/// The name under which a resource is stored in the metadata log, or the reason why the name is
/// invalid.
fn name_inside(world: &World, kind: i8, name: &str) -> Result<String, String> {
    let is_of_node = kind == RESOURCE_BROKER || kind == RESOURCE_BROKER_LOGGER;
    if !is_of_node || (name.is_empty() && kind == RESOURCE_BROKER) {
        return Ok(name.to_string());
    }
    let Ok(id) = name.parse::<i32>() else {
        return Err(format!("Node id must be an integer, but it is: {name}"));
    };
    let own = world.config.node_id;
    if id == own {
        return Ok(own.to_string());
    }
    Err(match kind {
        RESOURCE_BROKER => format!("Unexpected broker id, expected {own}, but received {id}"),
        _ => format!("Unexpected node id. Expected {own}, but received {id}"),
    })
}
