//! Validates AlterPartitionReassignments, with the error codes and messages of Kafka 4.3.1's
//! controller. A single node holds every replica, so nothing ever moves. A request for the current
//! assignment succeeds and writes nothing.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::CreatableReplicaAssignment;

use super::command::MetadataError;
use super::create;
use super::image::{Image, PartitionImage};

/// Succeeds if `replicas`, a list of node ids, is the partition's current assignment.
///
/// # Errors
/// An invalid assignment gets Kafka's code and message. An assignment that is valid but would move
/// replicas gets INVALID_REPLICA_ASSIGNMENT.
pub fn check_move(
    image: &Image,
    index: i32,
    partition: &PartitionImage,
    replicas: &[i32],
    factor_may_change: bool,
) -> Result<(), MetadataError> {
    let assignment =
        CreatableReplicaAssignment { partition_index: index, broker_ids: replicas.to_vec() };
    create::check_replicas(image, &assignment, None)?;
    let (old, new) = (partition.replicas.len(), replicas.len());
    if !factor_may_change && old != new {
        let text = format!("The replication factor is changed from {old} to {new}");
        return Err((ErrorCode::InvalidReplicationFactor, text));
    }
    if partition.replicas != replicas {
        let text = "A single node cannot reassign partitions: it holds every replica.";
        return Err((ErrorCode::InvalidReplicaAssignment, text.into()));
    }
    Ok(())
}
