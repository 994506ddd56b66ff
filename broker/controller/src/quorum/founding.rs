//! Decides which cluster a controller with an empty data directory belongs to. This replaces
//! Kafka's format step.
//!
//! The controller asks all other configured controllers. If one of them belongs to a cluster, it
//! joins that cluster. If all voters are empty and agree on their configuration, the voter with the
//! lowest id founds a new cluster, and the others then join it.
//!
//! Invariant: a majority is not enough to found a cluster. Otherwise two voters with wiped disks
//! would found a new one while the third is down.

use std::collections::BTreeMap;

use ringlog_metadata::bootstrap;
use ringlog_metadata::image::Voter;
use ringlog_wire::api::found_quorum::FoundQuorumResponse;

use super::HostPort;

/// What another controller has said.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerStatus {
    /// Its data directory is empty too.
    Empty(FoundQuorumResponse),
    /// It belongs to a cluster. An Apache controller below `metadata.version` 3.7 does not say to
    /// which.
    Member(Option<String>),
}

/// The decision.
#[derive(Clone, Debug, PartialEq)]
pub enum FoundingVerdict {
    /// Ask again. The text says what the node is waiting for.
    Wait(String),
    /// Join the cluster with this id.
    Join(String),
    /// Found a cluster with these voters, and with the configured cluster id if there is one.
    Found(Vec<Voter>, Option<String>),
    /// The node must not start. The text says why.
    Refuse(String),
}

/// Decides from the latest answers of the `peers` that can be reached. `own` is this node's answer,
/// and `voters` are the configured voters, which may be none.
pub fn decide(
    own: &FoundQuorumResponse,
    listener: &str,
    voters: &BTreeMap<i32, HostPort>,
    peers: &BTreeMap<HostPort, PeerStatus>,
) -> FoundingVerdict {
    for ((host, port), peer) in peers {
        match (peer, &own.cluster_id) {
            (PeerStatus::Empty(_), _) => {}
            (PeerStatus::Member(Some(theirs)), Some(ours)) if theirs != ours => {
                return FoundingVerdict::Refuse(format!(
                    "the controller at {host}:{port} belongs to cluster {theirs}, but --cluster-id \
                     is {ours}"
                ));
            }
            (PeerStatus::Member(Some(id)), _) | (PeerStatus::Member(None), Some(id)) => {
                return FoundingVerdict::Join(id.clone());
            }
            (PeerStatus::Member(None), None) => {
                let why =
                    format!("{host}:{port} does not tell its cluster's id. Give --cluster-id");
                return FoundingVerdict::Wait(why);
            }
        }
    }
    let mut founders = Vec::new();
    let mut cluster_id = own.cluster_id.clone();
    for (&id, address @ (host, port)) in voters {
        let response = match peers.get(address) {
            _ if id == own.node_id => own,
            Some(PeerStatus::Empty(response)) => response,
            _ => {
                return FoundingVerdict::Wait(format!(
                    "voter {id} at {host}:{port} cannot be reached. A new cluster needs all of its \
                     voters to run once at the same time"
                ));
            }
        };
        cluster_id = cluster_id.or(response.cluster_id.clone());
        if let Some(difference) = difference(own, id, &cluster_id, response) {
            return FoundingVerdict::Wait(format!("the node at {host}:{port} has {difference}"));
        }
        founders.push(bootstrap::voter(id, response.directory_id, listener, host, *port));
    }
    match voters.keys().next() {
        Some(lowest) if *lowest == own.node_id => FoundingVerdict::Found(founders, cluster_id),
        Some(lowest) => {
            FoundingVerdict::Wait(format!("voter {lowest} has not founded the cluster yet"))
        }
        None => FoundingVerdict::Wait(
            "no controller that belongs to a cluster can be reached. To found a new cluster, give \
             --voters or controller.quorum.voters"
                .into(),
        ),
    }
}

/// How the configuration of the voter `id` contradicts this node's.
fn difference(
    own: &FoundQuorumResponse,
    id: i32,
    cluster_id: &Option<String>,
    other: &FoundQuorumResponse,
) -> Option<String> {
    if other.node_id != id {
        Some(format!("node id {}, but the list of voters gives it id {id}", other.node_id))
    } else if other.voters != own.voters {
        let theirs = &other.voters;
        let ours = &own.voters;
        Some(format!("the voters {theirs}, but this node has {ours}. Give all nodes the same list"))
    } else {
        let theirs = other.cluster_id.as_ref().filter(|id| Some(*id) != cluster_id.as_ref())?;
        Some(format!("--cluster-id {theirs}, but another voter has a different one"))
    }
}
