//! Judges the health of a partition, and says in words why it is not healthy.

use ringlog_wire::api::metadata::MetadataResponsePartition;
use serde::Serialize;

/// The health of a partition, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionHealth {
    /// All replicas are in sync.
    Healthy,
    /// A replica is not in sync, but the partition takes writes.
    UnderReplicated,
    /// The leader has not answered, and the metadata knows of nothing worse.
    Unknown,
    /// The leader does not find some records that have left its disk for the bucket.
    PartlyUnreadable,
    /// Fewer replicas are in sync than `min.insync.replicas`, so writes with `acks=all` fail.
    BelowMinIsr,
    /// The partition has no leader that can use its log.
    Offline,
}

/// Whether any replica of the partition is not in sync, or is offline.
pub(crate) fn is_impaired(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id < 0
        || partition.isr_nodes.len() < partition.replica_nodes.len()
        || !partition.offline_replicas.is_empty()
}

/// The health of a partition, and for an unhealthy one the effect, the cause and the remedy.
/// `min_isr` is the topic's `min.insync.replicas`, if it is known.
pub(crate) fn judge(
    partition: &MetadataResponsePartition,
    min_isr: Option<usize>,
    is_running: impl Fn(i32) -> bool,
) -> (PartitionHealth, Option<String>) {
    if !is_impaired(partition) {
        return (PartitionHealth::Healthy, None);
    }
    let MetadataResponsePartition { leader_id, replica_nodes, isr_nodes, offline_replicas, .. } =
        partition;
    let in_sync = isr_nodes.iter().filter(|id| !offline_replicas.contains(id)).count();
    let count = format!("Only {in_sync} of {} replicas are in sync", replica_nodes.len());
    let (health, effect) = match min_isr.map(|needed| needed.min(replica_nodes.len())) {
        _ if *leader_id < 0 => (
            PartitionHealth::Offline,
            "The partition has no leader, so nobody can read or write it.".into(),
        ),
        _ if offline_replicas.contains(leader_id) => {
            (PartitionHealth::Offline, "The leader refuses writes.".into())
        }
        Some(needed) if in_sync < needed => (
            PartitionHealth::BelowMinIsr,
            format!("{count} and min.insync.replicas is {needed}, so writes with acks=all fail."),
        ),
        _ => (PartitionHealth::UnderReplicated, format!("{count}.")),
    };
    let causes = replica_nodes.iter().filter_map(|&id| {
        let cause = if !is_running(id) {
            "is stopped, starting or cut off. Start it"
        } else if offline_replicas.contains(&id) {
            "cannot use its log. Its /health says why, such as a full or failed disk, or a tiered \
             topic without --remote-storage"
        } else if isr_nodes.contains(&id) {
            return None;
        } else if *leader_id < 0 {
            "is running, but may lack records. `ringlog cluster force-leaders` elects it anyway"
        } else {
            "is running, but has not caught up. If that lasts, see its log"
        };
        Some(format!(" Broker {id} {cause}."))
    });
    (health, Some(effect + &causes.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_fault_is_named_with_its_broker() {
        let none: &[i32] = &[];
        for (leader_id, isr, offline, stopped, health, words) in [
            (1, &[1, 2, 3][..], none, none, PartitionHealth::Healthy, ""),
            (
                1,
                &[1, 2],
                none,
                none,
                PartitionHealth::UnderReplicated,
                "Broker 3 is running, but has not",
            ),
            (
                1,
                &[1, 2],
                &[3],
                &[3],
                PartitionHealth::UnderReplicated,
                "2 of 3 replicas are in sync. Br",
            ),
            (
                1,
                &[1],
                &[2, 3],
                &[2, 3],
                PartitionHealth::BelowMinIsr,
                "Start it. Broker 3 is stopped",
            ),
            (
                1,
                &[1, 2, 3],
                &[1],
                none,
                PartitionHealth::Offline,
                "1 cannot use its log. Its /health",
            ),
            (
                -1,
                &[1],
                &[1],
                &[1],
                PartitionHealth::Offline,
                "Broker 2 is running, but may lack records",
            ),
        ] {
            let partition = MetadataResponsePartition {
                leader_id,
                replica_nodes: vec![1, 2, 3],
                isr_nodes: isr.to_vec(),
                offline_replicas: offline.to_vec(),
                ..Default::default()
            };
            let (found, problem) = judge(&partition, Some(2), |id| !stopped.contains(&id));
            assert_eq!((found, problem.is_none()), (health, words.is_empty()), "{problem:?}");
            assert!(problem.as_deref().unwrap_or_default().contains(words), "{problem:?}");
        }
    }
}
