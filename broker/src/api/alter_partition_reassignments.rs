//! AlterPartitionReassignments · key 45 · v0–1.  v1: a change of the number of replicas can be
//! forbidden.
//!
//! On a single node no replica can move (rule 65 of `wire/PROTOCOL.md`). A reassignment to the
//! current replica succeeds, any other is rejected, and there is never one to cancel.

use std::sync::Arc;

use ringlog_machines::controller::reassign;
use ringlog_machines::metadata::{TopicImage, names};
use ringlog_wire::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, PARTITIONS_MAX, Request, World};

/// The error code of a refused reassignment, and Kafka's error message if it has one.
type Reason = (ErrorCode, Option<String>);

/// Answers an AlterPartitionReassignments request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match AlterPartitionReassignmentsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    if view.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() > PARTITIONS_MAX {
        let name = request.api.name;
        return Outcome::Close(format!("{name} names more than {PARTITIONS_MAX} partitions"));
    }
    let may_change = view.allow_replication_factor_change;
    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change || view.topics.is_empty(),
        // Kafka answers an empty request early, with an empty error message.
        error_message: view.topics.is_empty().then(String::new),
        responses: view.topics.iter().map(|topic| of_topic(world, topic, may_change)).collect(),
        ..AlterPartitionReassignmentsResponse::default()
    };
    Outcome::Reply(request.reply_to().answer(&response))
}

fn of_topic(
    world: &World,
    asked: &ReassignableTopic,
    may_change: bool,
) -> ReassignableTopicResponse {
    let topic = world.image.topic_named(&asked.name);
    let one = |partition: &ReassignablePartition| {
        let unknown = || unknown_topic(&asked.name);
        let stays = topic.ok_or_else(unknown).and_then(|t| check(world, t, partition, may_change));
        let (error_code, error_message) = stays.err().unwrap_or_default();
        let partition_index = partition.partition_index;
        ReassignablePartitionResponse { partition_index, error_code, error_message }
    };
    let partitions = asked.partitions.iter().map(one).collect();
    ReassignableTopicResponse { name: asked.name.clone(), partitions }
}

/// The error for an unknown topic. The message is repeated for each partition, so an overlong name
/// is shortened.
fn unknown_topic(name: &str) -> Reason {
    let text = format!("Unable to find a topic named {}.", names::shown(name));
    (ErrorCode::UnknownTopicOrPartition, Some(text))
}

/// Succeeds only if the requested replicas are the partition's current replicas.
fn check(
    world: &World,
    topic: &Arc<TopicImage>,
    asked: &ReassignablePartition,
    may_change: bool,
) -> Result<(), Reason> {
    let index = asked.partition_index;
    let Some(partition) = topic.partitions.get(&index) else {
        let text = format!("Unable to find partition {}:{index}.", topic.name);
        return Err((ErrorCode::UnknownTopicOrPartition, Some(text)));
    };
    let Some(replicas) = &asked.replicas else {
        return Err((ErrorCode::NoReassignmentInProgress, None));
    };
    reassign::check_move(&world.image, partition, replicas, may_change)
        .map_err(|(code, text)| (code, Some(text)))?;
    let text = "Partitions do not move: one node keeps every replica.";
    let refusal = (ErrorCode::InvalidReplicaAssignment, Some(text.into()));
    (partition.replicas == *replicas).then_some(()).ok_or(refusal)
}

#[cfg(test)]
mod tests {
    use super::unknown_topic;

    #[test]
    fn a_long_name_is_not_repeated_for_each_partition() {
        let (_, text) = unknown_topic(&"x".repeat(32_767));
        assert!(text.is_some_and(|text| text.len() < 300));
        let (_, text) = unknown_topic("nope");
        assert_eq!(text.as_deref(), Some("Unable to find a topic named nope."));
    }
}
