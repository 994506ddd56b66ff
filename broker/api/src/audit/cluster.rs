//! The audit lines about the cluster's features, nodes and voters.

use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::Resource;
use ringlog_metrics::audit::Change;
use ringlog_wire::DecodeError;
use ringlog_wire::api::add_raft_voter::AddRaftVoterRequest;
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::remove_raft_voter::RemoveRaftVoterRequest;
use ringlog_wire::api::unregister_broker::UnregisterBrokerRequest;
use ringlog_wire::api::unregister_controller::UnregisterControllerRequest;
use ringlog_wire::api::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::exchange::Exchange;

pub(super) fn change_features(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: UpdateFeaturesRequest = exchange.request()?;
    if request.validate_only {
        return Ok(());
    }
    // A controller makes all changes of such a request, or none.
    let outcome = exchange.outcome::<UpdateFeaturesResponse>();
    for update in &request.feature_updates {
        let (name, new) = (&update.feature, update.max_version_level);
        let old = exchange.before.feature_level(name);
        exchange.record(Change {
            action: "change-feature",
            resource: &Resource::CLUSTER,
            old: &format_args!("{name}={old}"),
            new: &format_args!("{name}={new}"),
            outcome: outcome.unchanged_if(old == new),
        });
    }
    Ok(())
}

/// Writes the line about a node, whose values are its addresses.
fn record_node(exchange: &Exchange<'_>, action: &'static str, id: i32, old: &str, new: &str) {
    exchange.record(Change {
        action,
        resource: &format_args!("Node:{id}"),
        old: &old,
        new: &new,
        outcome: exchange.outcome::<StatusResponse>(),
    });
}

fn addresses<'a>(hosts_and_ports: impl Iterator<Item = (&'a String, u16)>) -> String {
    Vec::from_iter(hosts_and_ports.map(|(host, port)| format!("{host}:{port}"))).join(",")
}

fn voter_addresses(image: &MetadataImage, id: i32) -> String {
    let voters = image.quorum.voters.iter().filter(|voter| voter.id == id);
    addresses(voters.flat_map(|voter| &voter.endpoints).map(|(_, host, port)| (host, *port)))
}

pub(super) fn unregister_broker(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let UnregisterBrokerRequest { broker_id: id } = exchange.request()?;
    let endpoints = exchange.before.brokers.get(&id).into_iter().flat_map(|old| &old.endpoints);
    let old = addresses(endpoints.map(|endpoint| (&endpoint.host, endpoint.port)));
    record_node(exchange, "unregister-broker", id, &old, "");
    Ok(())
}

pub(super) fn unregister_controller(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let UnregisterControllerRequest { controller_id: id } = exchange.request()?;
    let endpoints = exchange.before.controllers.get(&id).into_iter().flat_map(|old| &old.endpoints);
    let old = addresses(endpoints.map(|endpoint| (&endpoint.host, endpoint.port)));
    record_node(exchange, "unregister-controller", id, &old, "");
    Ok(())
}

pub(super) fn add_voter(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let AddRaftVoterRequest { voter_id: id, listeners, .. } = exchange.request()?;
    let new = addresses(listeners.iter().map(|listener| (&listener.host, listener.port)));
    record_node(exchange, "add-voter", id, &voter_addresses(exchange.before, id), &new);
    Ok(())
}

pub(super) fn remove_voter(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let RemoveRaftVoterRequest { voter_id: id, .. } = exchange.request()?;
    record_node(exchange, "remove-voter", id, &voter_addresses(exchange.before, id), "");
    Ok(())
}
