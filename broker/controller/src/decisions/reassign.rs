//! Moves partitions between brokers (KIP-455), with the error codes and messages of Kafka 4.3.1.
//!
//! During a move, a partition has its target replicas followed by the replicas that it will lose.
//! The change that makes the last new replica in sync also ends the move.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::{MetadataError, MetadataImage, PartitionImage, names, tiering};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ringlog_wire::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::create;
use super::elections::PartitionChange;
use super::leaders::PartitionChangeBatch;
use super::machine::{Batches, Controller};

/// Checks that a partition may get `replicas`, a list of node ids.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT or INVALID_REPLICATION_FACTOR, with Kafka's message.
fn check_move(
    image: &MetadataImage,
    partition: &PartitionImage,
    replicas: &[i32],
    factor_may_change: bool,
) -> Result<(), MetadataError> {
    create::check_assignment(image, replicas, None)?;
    let old = partition.replicas.len() - partition.removing.len();
    let new = replicas.len();
    if !factor_may_change && old != new {
        let text = format!("The replication factor is changed from {old} to {new}");
        return Err(MetadataError::new(ErrorCode::InvalidReplicationFactor, text));
    }
    Ok(())
}

fn without(all: &[i32], others: &[i32]) -> Vec<i32> {
    all.iter().copied().filter(|id| !others.contains(id)).collect()
}

impl Controller {
    /// Begins, changes or cancels moves.
    pub fn reassign(
        &mut self,
        now_ms: i64,
        request: &AlterPartitionReassignmentsRequest,
        out: &mut Batches,
    ) -> AlterPartitionReassignmentsResponse {
        let mut batch = PartitionChangeBatch::default();
        let mut responses = Vec::new();
        let allow_replication_factor_change = request.allow_replication_factor_change;
        for topic in &request.topics {
            let result = |asked: &ReassignablePartition| {
                let planned =
                    self.plan_move(&topic.name, asked, allow_replication_factor_change, &mut batch);
                let (error_code, error_message) = MetadataError::fields(planned);
                let partition_index = asked.partition_index;
                ReassignablePartitionResponse { partition_index, error_code, error_message }
            };
            let partitions = topic.partitions.iter().map(result).collect();
            responses.push(ReassignableTopicResponse { name: topic.name.clone(), partitions });
        }
        self.append_split(now_ms, batch.records, out);
        AlterPartitionReassignmentsResponse {
            allow_replication_factor_change,
            error_message: None,
            responses,
            ..Default::default()
        }
    }

    pub(super) fn plan_move(
        &self,
        name: &str,
        asked: &ReassignablePartition,
        factor_may_change: bool,
        batch: &mut PartitionChangeBatch,
    ) -> Result<(), MetadataError> {
        let index = asked.partition_index;
        let unknown = |text| MetadataError::new(ErrorCode::UnknownTopicOrPartition, text);
        let shown = names::shown(name);
        let topic = self.image().topic_named(name);
        let topic =
            topic.ok_or_else(|| unknown(format!("Unable to find a topic named {shown}.")))?;
        let old = topic.partitions.get(&index);
        let old =
            old.ok_or_else(|| unknown(format!("Unable to find partition {shown}:{index}.")))?;
        if batch.has(topic, index) {
            let text = "The request changes this partition twice.";
            return Err(MetadataError::new(ErrorCode::InvalidRequest, text));
        }
        let original = without(&old.replicas, &old.adding);
        let mut change = PartitionChange::new(self.config_sources(), topic, index);
        if let Some(target) = &asked.replicas {
            check_move(self.image(), old, target, factor_may_change)?;
            if tiering::is_enabled(self.image(), name) {
                tiering::check_brokers(self.image(), without(target, &old.replicas).iter())
                    .map_err(|error| {
                        MetadataError::new(ErrorCode::InvalidReplicaAssignment, error)
                    })?;
            }
            // A replica that an earlier move was adding goes at once, unless it may be needed.
            let is_needed =
                |id: &i32| [&original, &old.isr, &old.elr].iter().any(|it| it.contains(id));
            change.new.removing = without(&old.replicas, target);
            change.new.removing.retain(is_needed);
            change.set_replicas([&target[..], &change.new.removing].concat());
            change.new.adding = without(target, &original);
            change.new.adding.sort_unstable();
            change.new.removing.sort_unstable();
        } else if !old.is_moving() {
            let text = "No partition reassignment is in progress.";
            return Err(MetadataError::new(ErrorCode::NoReassignmentInProgress, text));
        } else {
            let complete = if old.isr.is_empty() { &old.elr } else { &old.isr };
            if !complete.iter().any(|id| original.contains(id)) && !change.allows_unclean() {
                let text = format!(
                    "Unable to revert partition assignment for {shown}:{index} because it would \
                     require an unclean leader election."
                );
                return Err(MetadataError::new(ErrorCode::InvalidReplicaAssignment, text));
            }
            change.set_replicas(original);
            change.new.adding = Vec::new();
            change.new.removing = Vec::new();
        }
        if let Some(record) = change.finish() {
            batch.insert(topic, index);
            batch.records.push(record);
        }
        Ok(())
    }

    /// Lists the moves in progress.
    pub fn list_moves(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let mut asked = BTreeMap::<&str, BTreeSet<i32>>::new();
        for topic in request.topics.iter().flatten() {
            asked.entry(&topic.name).or_default().extend(&topic.partition_indexes);
        }
        let image = self.image();
        let mut moving = Vec::new();
        if request.topics.is_none() {
            moving.extend(image.moving_partitions());
        }
        for (name, indexes) in asked {
            let Some(topic) = image.topic_named(name) else { continue };
            let found = indexes.iter().filter_map(|index| topic.partitions.get_key_value(index));
            let found = found.filter(|(_, partition)| partition.is_moving());
            moving.extend(found.map(|(index, partition)| (&**topic, *index, partition)));
        }
        let mut by_name = BTreeMap::<&str, Vec<_>>::new();
        for (topic, partition_index, partition) in moving {
            by_name.entry(&topic.name).or_default().push(OngoingPartitionReassignment {
                partition_index,
                replicas: partition.replicas.clone(),
                adding_replicas: partition.adding.clone(),
                removing_replicas: partition.removing.clone(),
            });
        }
        let topics = by_name.into_iter();
        let topics = topics
            .map(|(name, partitions)| OngoingTopicReassignment { name: name.into(), partitions })
            .collect();
        // A request that names topics may be a piece of a long one, whose responses are joined.
        let has_plan = request.include_plan && request.topics.as_ref().is_none_or(Vec::is_empty);
        let plan = if has_plan { self.plan_status() } else { Default::default() };
        ListPartitionReassignmentsResponse {
            error_message: None,
            topics,
            plan,
            ..Default::default()
        }
    }
}
