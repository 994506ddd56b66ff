//! Chooses the brokers for the replicas of new partitions.
//!
//! Invariants: the first replica is on an active broker, and leaders go round all active brokers.
//! A partition uses as many racks as it can. A fenced broker gets a replica only if the active
//! brokers are too few, and so does a broker that is being decommissioned. A broker whose disk is
//! nearly full, or that the others cannot reach, is avoided unless the count or the racks need it.

use std::collections::BTreeMap;

use ringlog_metadata::cluster::balance;
use ringlog_metadata::{BrokerImage, MetadataError, MetadataImage};
use ringlog_wire::ErrorCode;

/// The replicas of `count` partitions. `first` is the number of partitions that were placed before;
/// it makes each topic continue where the previous one stopped.
pub(super) fn place(
    image: &MetadataImage,
    factor: usize,
    first: usize,
    count: usize,
    avoided: impl Iterator<Item = i32>,
) -> Result<Vec<Vec<i32>>, MetadataError> {
    let has_open_directory = |broker: &&BrokerImage| {
        let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
        broker.directories.is_empty() || broker.directories.iter().any(|it| !cordoned.contains(it))
    };
    let usable = image.brokers.values().filter(has_open_directory);
    let (mut active, fenced): (Vec<_>, Vec<_>) = usable.partition(|broker| broker.is_active());
    let refuse = |why: String| {
        let text = format!("Unable to replicate the partition {factor} time(s): {why}");
        Err(MetadataError::new(ErrorCode::InvalidReplicationFactor, text))
    };
    if active.is_empty() {
        return refuse(if image.brokers.values().any(BrokerImage::is_active) {
            "All running brokers have all their log directories cordoned.".into()
        } else {
            "All brokers are currently fenced.".into()
        });
    }
    if factor > active.len() + fenced.len() {
        return refuse(format!(
            "The target replication factor of {factor} cannot be reached because only {} broker(s) \
             are registered or some brokers have all their log directories cordoned.",
            active.len() + fenced.len()
        ));
    }
    if let Some(job) = balance::planned(image)
        && active.len() > factor.max(1)
    {
        active.retain(|broker| job.task.leaving() != Some(broker.id));
    }
    // Leave out an avoided broker if the others suffice, and are spread as well over the racks.
    for id in avoided {
        let others = Vec::from_iter(active.iter().copied().filter(|it| it.id != id));
        if rack_pairs(&others, factor).is_some_and(|it| Some(it) == rack_pairs(&active, factor)) {
            active = others;
        }
    }
    let ring = Vec::from_iter(rank_in_racks(&active).into_iter().map(|(_, broker)| broker));
    Ok((first..first + count).map(|number| replicas_of(number, factor, &ring, &fenced)).collect())
}

/// How many pairs of a partition's replicas must share a rack, or `None` if the brokers are too
/// few.
fn rack_pairs(brokers: &[&BrokerImage], factor: usize) -> Option<usize> {
    // A broker at position n of its rack forms a pair with each of the n brokers before it.
    Some(rank_in_racks(brokers).get(..factor.max(1))?.iter().map(|(position, _)| position).sum())
}

/// Orders brokers so that neighbours are in different racks where possible. Each comes with its
/// position in its rack.
fn rank_in_racks<'a>(brokers: &[&'a BrokerImage]) -> Vec<(usize, &'a BrokerImage)> {
    let mut seen = BTreeMap::<&Option<String>, usize>::new();
    let mut ranked = Vec::new();
    for &broker in brokers {
        let count = seen.entry(&broker.rack).or_default();
        ranked.push((*count, broker));
        *count += 1;
    }
    ranked.sort_by_key(|(position, broker)| (*position, &broker.rack));
    ranked
}

fn replicas_of(
    number: usize,
    factor: usize,
    ring: &[&BrokerImage],
    fenced: &[&BrokerImage],
) -> Vec<i32> {
    let mut candidates = ring.to_vec();
    candidates.rotate_left(number % ring.len());
    let mut chosen = vec![candidates.remove(0)];
    // Each round gives a leader another first follower, so that the partitions of a failed broker
    // move to several others.
    let shift = number / ring.len() % candidates.len().max(1);
    candidates.rotate_left(shift);
    candidates.extend(fenced);
    while chosen.len() < factor {
        let cost = |it: &BrokerImage| {
            (!it.is_active(), chosen.iter().filter(|other| other.rack == it.rack).count())
        };
        let best = (0..candidates.len()).min_by_key(|at| cost(candidates[*at]));
        chosen.push(candidates.remove(best.expect("there are enough brokers")));
    }
    chosen.into_iter().map(|broker| broker.id).collect()
}
