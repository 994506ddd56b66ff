//! Decides from a cluster's metadata whether this broker may join it with its data directory.
//!
//! The broker decides this before it registers and before it changes its directory. A registration
//! would replace the record of the directories that the previous broker had. `ringlog check` runs
//! the same rules. `broker/docs/starting/migrating-from-kafka.md` explains them to operators.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_wire::security::SecurityProtocol;
use ringlog_wire::{Address, Uuid};

use super::directories::METADATA_VERSION_MIN;
use crate::access::STANDARD_AUTHORIZER;
use crate::image::DIRECTORY_MIGRATING;
use crate::{
    BrokerImage, MetadataDelta, MetadataImage, PartitionImage, features, ids, no_effect, tiering,
};

/// How many partitions or topics a message names.
const NAMED_MAX: usize = 5;

/// What the rules need to know about the broker that wants to join.
#[derive(Clone, Debug, Default)]
pub struct JoiningBroker {
    /// The broker's `node.id`.
    pub node_id: i32,
    /// The ids of the log directories that it could open.
    pub directories: Vec<Uuid>,
    /// The ids of its directories that are absent or were declared lost. It is `None` unless
    /// Ringlog has run with several directories, and has listed them.
    pub unavailable: Option<Vec<Uuid>>,
    /// The ids of the directories that the operator has given up with `--lost-dirs`.
    pub lost: Vec<Uuid>,
    /// The name of the listener through which brokers reach each other.
    pub listener: String,
    /// The security protocol of that listener.
    pub protocol: SecurityProtocol,
    /// The address that it advertises for that listener, if that is a loopback address although its
    /// controllers are on other machines.
    pub loopback_address: Option<Address>,
    /// Whether the operator has set `authorizer.class.name`, if only to the empty string.
    pub is_authorizer_decided: bool,
    /// Whether an Apache broker has run on the data directory and Ringlog never has.
    pub is_takeover: bool,
    /// Whether a controller has used the data directory, and this node is only a broker.
    pub was_controller: bool,
    /// The partitions that have a directory in a log directory, by topic and number.
    pub partitions: BTreeSet<(String, i32)>,
}

/// Every reason why a broker may not join, each with its remedy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}. Nothing was touched.", .reasons.join(". Also, "))]
pub struct NotAdmitted {
    reasons: Vec<String>,
}

/// Checks whether the broker may join.
///
/// # Errors
/// It may not.
pub fn check(image: &MetadataImage, applicant: &JoiningBroker) -> Result<(), NotAdmitted> {
    let reasons = [
        features::unsupported(image),
        zookeeper_migration(image),
        unenforced_acls(image, applicant.is_authorizer_decided),
        no_common_listener(image, applicant),
        unreachable_address(image, applicant),
        copied_directory(image, applicant),
        remaining_voter(image, applicant),
        too_old_for_directories(image, applicant),
        replicas_in_other_directories(image, applicant),
        unknown_broker(image, applicant),
        unrecorded_replicas(image, applicant),
    ];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    if reasons.is_empty() { Ok(()) } else { Err(NotAdmitted { reasons }) }
}

/// Warns of a cluster that has ACLs while this node has no authorizer. `is_decided` says that the
/// operator has set `authorizer.class.name`, either to the authorizer or to nothing.
pub fn unenforced_acls(image: &MetadataImage, is_decided: bool) -> Option<String> {
    (image.acls.count() > 0 && !is_decided).then(|| {
        format!(
            "the cluster has ACLs, but this node has no authorizer: every client that reaches it \
             may read and change everything. Set authorizer.class.name={STANDARD_AUTHORIZER}. If \
             the cluster is meant to run without one, give that setting an empty value"
        )
    })
}

fn zookeeper_migration(image: &MetadataImage) -> Option<String> {
    let broker = image.brokers.values().find(|it| it.is_migrating_zk_broker && !it.fenced)?;
    Some(format!(
        "broker {} still runs with ZooKeeper. Finish the migration to KRaft first",
        broker.id
    ))
}

/// Brokers look each other up by the name of their listener, so without a common one nothing is
/// replicated.
fn no_common_listener(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let is_peer = |broker: &&BrokerImage| broker.id != applicant.node_id && !broker.fenced;
    let mut endpoints = image.brokers.values().filter(is_peer).flat_map(|it| &it.endpoints);
    let names: BTreeSet<&str> = endpoints.clone().map(|it| it.name.as_str()).collect();
    let is_shared = endpoints.any(|it| {
        it.name.eq_ignore_ascii_case(&applicant.listener)
            && it.security_protocol == applicant.protocol.id()
    });
    (!is_shared && !names.is_empty()).then(|| {
        format!(
            "no other broker has a listener named {} with the protocol {}; their listeners are \
             {}. Give inter.broker.listener.name the name and the protocol of the one that they \
             use for replication",
            applicant.listener,
            applicant.protocol,
            Vec::from_iter(names).join(", ")
        )
    })
}

/// A broker on another machine would connect to itself, so the applicant's partitions could never
/// be replicated. Brokers that all advertise loopback addresses may share one machine.
fn unreachable_address(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let own = applicant.loopback_address.as_ref()?;
    let is_elsewhere = |broker: &&BrokerImage| {
        let endpoint = broker.endpoint(&applicant.listener);
        broker.id != applicant.node_id
            && !broker.fenced
            && endpoint.is_some_and(|endpoint| !Address::is_loopback_host(&endpoint.host))
    };
    let other = image.brokers.values().find(is_elsewhere)?;
    Some(format!(
        "this broker advertises {own} to the other brokers, but broker {} is on another machine, \
         where that address leads to itself. Listen on an address that the others can reach, as \
         with `--listen :{} --advertised-host NAME`, or in listeners and advertised.listeners",
        other.id, own.port
    ))
}

/// The quorum would lack a vote that it counts on. Static voters, which the log does not name,
/// cannot be removed.
fn remaining_voter(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let id = applicant.node_id;
    let voters = &image.quorum.voters;
    let removal = match voters.iter().find(|voter| voter.id == id) {
        Some(voter) => format!(
            ", or first remove its vote with `kafka-metadata-quorum.sh --bootstrap-server \
             HOST:PORT remove-controller --controller-id {id} --controller-directory-id {}`",
            voter.directory
        ),
        None if voters.is_empty() => String::new(),
        None => return None,
    };
    applicant.was_controller.then(|| {
        format!(
            "node {id} is also a controller, and still a voter. Start it with the controller \
             role{removal}"
        )
    })
}

fn copied_directory(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let mut others = image.brokers.values().filter(|it| it.id != applicant.node_id);
    let owner =
        others.find(|it| applicant.directories.iter().any(|id| it.directories.contains(id)))?;
    Some(format!(
        "the data directory is a copy of a directory of broker {}. Use an empty one",
        owner.id
    ))
}

/// A start would set all replicas aside. A broker without a metadata log cannot tell whether it was
/// removed, or whether the controllers have forgotten it.
fn unknown_broker(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let JoiningBroker { node_id, partitions, .. } = applicant;
    let is_assigned = |(topic, number): &(String, i32)| {
        let partition = image.topic_named(topic).and_then(|it| it.partitions.get(number));
        partition.is_some_and(|it| it.replicas.contains(node_id))
    };
    let is_unknown = !image.brokers.is_empty() && !image.brokers.contains_key(node_id);
    (is_unknown && !partitions.is_empty() && !partitions.iter().any(is_assigned)).then(|| {
        format!(
            "the controllers know neither broker {node_id} nor any of the replicas in its data \
             directory. If a controller was restored from an old copy, stop that controller. If \
             this broker was removed from the cluster, start it with an empty data directory"
        )
    })
}

/// Ringlog would create an empty copy of each replica that the directory lacks, and Apache Kafka
/// does not start with two copies of a partition.
///
/// Without directories in the metadata, the controller could elect a replica whose disk is absent.
fn too_old_for_directories(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let has_several = applicant.directories.len() > 1 || applicant.unavailable.is_some();
    let is_too_old = image.metadata_version().is_some_and(|it| it < METADATA_VERSION_MIN);
    let why = "several log directories need metadata.version 3.7-IV2. Raise it with \
               `kafka-features.sh --bootstrap-server HOST:PORT upgrade --release-version 3.7`";
    (has_several && is_too_old).then(|| why.into())
}

/// A missing replica is harmless if the controller has recorded it in this directory: its topic was
/// created while the broker was down. A directory that no broker has used is a new disk.
fn replicas_in_other_directories(
    image: &MetadataImage,
    applicant: &JoiningBroker,
) -> Option<String> {
    let JoiningBroker { node_id, ref directories, ref unavailable, .. } = *applicant;
    let registered = image.brokers.get(&node_id).map_or(&[][..], |it| &it.directories);
    let is_one_of_several =
        registered.len() > 1 && directories.iter().any(|id| registered.contains(id));
    let has_all = registered.iter().all(|id| directories.contains(id));
    if !applicant.is_takeover && (!is_one_of_several || has_all) {
        return None;
    }
    // A broker that knows its directories keeps the replicas of an absent one offline.
    let is_elsewhere = |id: Uuid| {
        let is_unexplained = |known: &Vec<Uuid>| registered.contains(&id) && !known.contains(&id);
        !directories.contains(&id) && unavailable.as_ref().is_none_or(is_unexplained)
    };
    let mut missing = Vec::new();
    for topic in image.topics_by_name() {
        for (number, partition) in &topic.partitions {
            let replica = partition.replicas.iter().position(|id| *id == node_id);
            if replica.is_some_and(|at| is_elsewhere(partition.directories[at]))
                && !applicant.partitions.contains(&(topic.name.to_string(), *number))
            {
                missing.push(format!("{}-{number}", topic.name));
            }
        }
    }
    (!missing.is_empty()).then(|| {
        format!(
            "broker {node_id} has replicas that are not in its log directories: {}. Give Ringlog \
             all log.dirs that the broker had, and check that their disks are mounted. If a disk \
             is lost, add Ringlog under a new node id and reassign the partitions to it",
            some_of(&missing)
        )
    })
}

/// A broker [awaits](awaited_directory) the directory that the metadata records for a replica.
/// Before metadata version 3.7 it records none. A broker that returns without any of its replicas
/// then has to stay out, because the controller would elect it.
fn unrecorded_replicas(image: &MetadataImage, applicant: &JoiningBroker) -> Option<String> {
    let JoiningBroker { node_id, ref partitions, ref lost, .. } = *applicant;
    // A restore registers the brokers that have yet to start, with the epoch -1.
    let has_run = image.brokers.get(&node_id).is_some_and(|broker| broker.epoch >= 0);
    let is_recorded = image.metadata_version() >= Some(METADATA_VERSION_MIN);
    if is_recorded || !has_run || !partitions.is_empty() || lost.contains(&DIRECTORY_MIGRATING) {
        return None;
    }
    let mut missing = Vec::new();
    for topic in image.topics_by_name() {
        let own = topic.partitions.iter().filter(|(_, it)| is_only_copy(it, node_id));
        missing.extend(own.map(|(number, _)| format!("{}-{number}", topic.name)));
    }
    (!missing.is_empty()).then(|| {
        format!(
            "the data directory has no replica, but broker {node_id} had the only copy of {}. \
             Mount its disk. If that is lost for good, start once with \
             --lost-dirs={DIRECTORY_MIGRATING}, and these partitions begin empty",
            some_of(&missing)
        )
    })
}

/// Whether the controller would elect broker `node_id`, and no other replica is known to have all
/// committed records.
fn is_only_copy(partition: &PartitionImage, node_id: i32) -> bool {
    let PartitionImage { replicas, isr, elr, last_known_elr, .. } = partition;
    let mut complete = isr.iter().chain(elr);
    let is_trusted = complete.clone().chain(last_known_elr).any(|id| *id == node_id);
    *replicas == [node_id] || is_trusted && complete.all(|id| *id == node_id)
}

/// The directory that has the only copy of a partition's records, if broker `node_id` has started
/// without it. `present` are the directories that the broker has, or that the operator has given
/// up. The replica must not begin empty, because its disk may only not be mounted.
pub fn awaited_directory(
    partition: &PartitionImage,
    node_id: i32,
    present: &[Uuid],
) -> Option<Uuid> {
    let at = partition.replicas.iter().position(|id| *id == node_id)?;
    let recorded = partition.directories[at];
    let is_missing = !ids::is_reserved(&recorded) && !present.contains(&recorded);
    (is_missing && is_only_copy(partition, node_id)).then_some(recorded)
}

/// What the cluster has that does not keep broker `node_id` out, but does not work on it either.
pub fn warnings(image: &Arc<MetadataImage>, node_id: i32, has_bucket: bool) -> Vec<String> {
    let mut lines = no_effect::warnings(&MetadataDelta::between(
        Arc::new(MetadataImage::new("")),
        image.clone(),
    ));
    let tiered = image.topics_by_name().filter(|topic| {
        tiering::is_withheld(image, &topic.name, has_bucket)
            && topic.partitions.values().any(|it| it.replicas.contains(&node_id))
    });
    let tiered: Vec<String> = tiered.map(|topic| topic.name.to_string()).collect();
    if !tiered.is_empty() {
        lines.push(format!(
            "this broker's replicas of these topics stay offline, because the topics use tiered \
             storage, and either this broker lacks --remote-storage or the cluster has Apache \
             Kafka's kind of it: {}",
            some_of(&tiered)
        ));
    }
    let hosts = image.quotas.entities().filter_map(|(entity, _)| entity.host_name());
    let hosts: Vec<String> = hosts.map(String::from).collect();
    if !hosts.is_empty() {
        let names = some_of(&hosts);
        lines.push(format!("this broker ignores the quotas that are set for host names: {names}"));
    }
    lines
}

fn some_of(names: &[String]) -> String {
    match names.len().saturating_sub(NAMED_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..NAMED_MAX].join(", ")),
    }
}
