//! AlterMirror and DescribeMirrors, which are [Ringlog's own](ringlog_wire::mirror).
//!
//! A broker forwards AlterMirror, and the controller decides on it. A broker answers
//! DescribeMirrors from its metadata and from the reports of its own shards, so a client asks all
//! brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_config::InvalidValue;
use ringlog_metadata::MetadataError;
use ringlog_metadata::access::Principal;
use ringlog_metadata::mirror::{self, BrokerReport, MirrorChange, TopicEntry};
use ringlog_wire::ErrorCode;
use ringlog_wire::mirror::{AlterMirrorRequest, DescribeMirrorsRequest, DescribeMirrorsResponse};

use crate::controller::{ControllerCall, Handled, status};
use crate::outcome::{Check, OwnRequest};
use crate::{HandlerOutcome, MetadataCache, Request, forward};

/// The usual bytes of a topic, a partition or a difference in a [`BrokerReport`].
const ENTRY_BYTES: usize = 512;

/// Forwards an AlterMirror request.
pub fn alter(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: AlterMirrorRequest,
) -> HandlerOutcome {
    // Any other controller would close the connection over which all requests are forwarded.
    if let Some(obstacle) = metadata.image.mirror_obstacle() {
        let refusal = status(Err(MetadataError::new(ErrorCode::InvalidRequest, obstacle)));
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let mut outcome = forward::handle(request);
    if let HandlerOutcome::Forward(wrapped, _) = &mut outcome {
        wrapped.check = login_check(metadata, &body);
        if *request.principal == Principal::OWN_NODE {
            wrapped.own =
                Some(OwnRequest::AlterMirror { body, correlation_id: request.correlation_id });
        }
    }
    outcome
}

/// The check of the login and the addresses that a request would give to a mirror. Each broker
/// repeats it whenever it reads the file. This one makes the request fail, and change nothing.
fn login_check(metadata: &MetadataCache, body: &AlterMirrorRequest) -> Option<Check> {
    let (MirrorChange::Create(options) | MirrorChange::Alter(options)) =
        MirrorChange::decode(&body.change)?
    else {
        return None;
    };
    options.source.as_ref().or(options.source_config.as_ref())?;
    let mut mirror = metadata.image.mirrors().remove(&body.name).unwrap_or_default();
    mirror.source = options.source.unwrap_or(mirror.source);
    mirror.source_config =
        options.source_config.or(mirror.source_config).filter(|path| !path.is_empty());
    mirror.source_config.as_ref()?;
    let logins = metadata.config.mirror_logins.clone();
    Some(Box::new(move || match logins.read(&mirror) {
        Ok(_) => Ok(()),
        Err(why) => Err(InvalidValue::new(format!("The file of --source-config: {why}."))),
    }))
}

/// Decides on an AlterMirror request.
pub(crate) fn alter_on_controller(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let wall_ms = call.wall_time.millis();
    let mut new_uuid = call.new_uuid;
    call.administer(request, |controller, now_ms, body: &AlterMirrorRequest, out| {
        let Some(change) = MirrorChange::decode(&body.change) else {
            let text = "The controller does not know this change. Upgrade it.";
            return status(Err(MetadataError::new(ErrorCode::InvalidRequest, text)));
        };
        status(controller.alter_mirror(now_ms, wall_ms, &body.name, &change, &mut new_uuid, out))
    })
}

/// Answers a DescribeMirrors request.
pub fn describe(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: DescribeMirrorsRequest,
) -> HandlerOutcome {
    let own = metadata.status.lock().mirrors.clone();
    let mut mirrors = metadata.image.mirrors();
    mirrors.retain(|name, _| body.name.as_ref().is_none_or(|wanted| wanted == name));
    // All mirrors count, because the search for one mirror's topics reads those of the others.
    let entries = metadata.image.mirror_topic_total() + own.all_partitions().count();
    let agents = mirrors.keys().filter_map(|name| own.agents.get(name));
    let differences = agents.flat_map(|agent| agent.differences.iter().flatten());
    let response_bytes = ENTRY_BYTES * (entries + differences.count());
    let image = Arc::clone(&metadata.image);
    let defaults = BrokerReport::defaults_of(metadata.config_sources());
    request.respond_off_shard(response_bytes, move || {
        let mut reports = BTreeMap::new();
        for (name, mirror) in mirrors {
            let report = BrokerReport {
                mirror,
                topics: TopicEntry::all_of(&image, &name),
                partitions: own.all_partitions().filter(|it| it.mirror == name).cloned().collect(),
                agent: own.agents.get(&name).map(|agent| (**agent).clone()),
                defaults: defaults.clone(),
            };
            reports.insert(name, report);
        }
        let reports = mirror::encode(&reports).into_bytes();
        DescribeMirrorsResponse { reports, ..Default::default() }
    })
}
