//! Validates a StreamsGroupHeartbeat, in the order of Kafka's checks.

use std::collections::BTreeMap;

use ringlog_wire::api::streams_group_heartbeat::{
    EPOCH_JOIN, EPOCH_LEAVE_STATIC, StreamsGroupHeartbeatRequest,
};

use super::assignor::TaskCount;
use super::member::CurrentAssignment;
use super::tasks::{OwnedTasks, Task};
use super::topology;
use crate::group::GroupError;
use crate::group::rules::{invalid, not_blank, not_long};

/// The most client tags of a member. Kafka Streams allows 5 for rack awareness.
const TAGS_MAX: usize = 1_000;

/// Checks that a heartbeat is well formed, before the group is looked up. Fails with
/// INVALID_REQUEST or STREAMS_INVALID_TOPOLOGY.
pub(super) fn request(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    supported(request)?;
    not_blank(Some(&request.member_id), "MemberId")?;
    not_blank(Some(&request.group_id), "GroupId")?;
    not_blank(request.rack_id.as_deref(), "RackId")?;
    not_long(Some(&request.member_id), "MemberId")?;
    not_long(request.process_id.as_deref(), "ProcessId")?;
    not_long(request.user_endpoint.as_ref().map(|it| it.host.as_str()), "Host")?;
    if request.client_tags.as_ref().is_some_and(|tags| tags.len() > TAGS_MAX) {
        return Err(invalid(&format!("ClientTags can't have more than {TAGS_MAX} entries.")));
    }
    match request.member_epoch {
        EPOCH_JOIN => return joins_in_full(request),
        EPOCH_LEAVE_STATIC => return Err(invalid("InstanceId can't be null.")),
        epoch @ ..EPOCH_LEAVE_STATIC => {
            let message =
                format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.");
            return Err(invalid(&message));
        }
        _ => {}
    }
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    refuse_if(
        lists.iter().any(|list| list.is_some()) && lists.iter().any(|list| list.is_none()),
        "If one task-type is non-null, all must be non-null.",
    )?;
    refuse_if(request.topology.is_some(), "Topology can only be provided when (re-)joining.")
}

fn refuse_if(is_wrong: bool, message: &str) -> Result<(), GroupError> {
    if is_wrong { Err(invalid(message)) } else { Ok(()) }
}

/// Refuses the parts of KIP-1071 that Kafka 4.3 does not have. An Apache coordinator could not take
/// over a group that uses them.
fn supported(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    refuse_if(request.instance_id.is_some(), "Static membership is not yet supported.")?;
    refuse_if(request.task_offsets.is_some(), "TaskOffsets are not supported yet.")?;
    refuse_if(request.task_end_offsets.is_some(), "TaskEndOffsets are not supported yet.")?;
    let warms_up = request.warmup_tasks.as_ref().is_some_and(|list| !list.is_empty());
    refuse_if(warms_up, "WarmupTasks are not supported yet.")?;
    request.topology.as_ref().map_or(Ok(()), topology::check_supported)
}

fn joins_in_full(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let message = "RebalanceTimeoutMs must be provided in first request.";
    refuse_if(request.rebalance_timeout_ms == -1, message)?;
    for (list, field) in [
        (&request.active_tasks, "ActiveTasks"),
        (&request.standby_tasks, "StandbyTasks"),
        (&request.warmup_tasks, "WarmupTasks"),
    ] {
        let is_empty = list.as_ref().is_some_and(Vec::is_empty);
        refuse_if(!is_empty, &format!("{field} must be empty when (re-)joining."))?;
    }
    match &request.topology {
        Some(topology) => topology::check(topology),
        None => Err(invalid("Topology must be non-null when (re-)joining.")),
    }
}

/// Fails with INVALID_REQUEST if the member reports a task that the topology does not have. A task
/// that it was given passes, because its topic may have been replaced by a smaller one.
pub(super) fn tasks_exist(
    owned: OwnedTasks<'_>,
    member: &CurrentAssignment,
    counts: &BTreeMap<String, TaskCount>,
) -> Result<(), GroupError> {
    let foreign = owned.iter().filter(|task| member.held_since(*task).is_none());
    for Task { subtopology, partition, .. } in foreign {
        let message = match counts.get(subtopology) {
            Some(count) if (0..count.tasks).contains(&partition) => continue,
            Some(TaskCount { tasks, .. }) => format!(
                "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for \
                 this subtopology: {tasks}"
            ),
            None => format!("Subtopology {subtopology} does not exist in the topology."),
        };
        return Err(invalid(&message));
    }
    Ok(())
}
