//! Validates a ConsumerGroupHeartbeat and its sender.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, EPOCH_JOIN, EPOCH_LEAVE, EPOCH_LEAVE_STATIC, TopicPartitions,
};

use super::member::{ConsumerGroupMember, Epochs};
use super::{ConsumerGroup, ConsumerGroupConfig, GroupError};
use crate::group::rules::{invalid, not_blank, not_long};

/// From this ConsumerGroupHeartbeat version on, a member generates its own id (KIP-1082).
const OWN_MEMBER_ID_VERSION: i16 = 1;

impl ConsumerGroup {
    /// Checks that a heartbeat is well formed, before the group is looked up. Fails with
    /// INVALID_REQUEST or UNSUPPORTED_ASSIGNOR.
    pub fn check_heartbeat(
        version: i16,
        request: &ConsumerGroupHeartbeatRequest,
        config: &ConsumerGroupConfig,
    ) -> Result<(), GroupError> {
        let epoch = request.member_epoch;
        if version >= OWN_MEMBER_ID_VERSION || epoch > EPOCH_JOIN || epoch == EPOCH_LEAVE {
            not_blank(Some(&request.member_id), "MemberId")?;
        }
        not_blank(Some(&request.group_id), "GroupId")?;
        not_blank(request.instance_id.as_deref(), "InstanceId")?;
        not_blank(request.rack_id.as_deref(), "RackId")?;
        not_long(Some(&request.member_id), "MemberId")?;
        not_long(request.instance_id.as_deref(), "InstanceId")?;
        match epoch {
            EPOCH_JOIN => joins_in_full(request)?,
            EPOCH_LEAVE_STATIC if request.instance_id.is_none() => {
                return Err(invalid("InstanceId can't be null."));
            }
            ..EPOCH_LEAVE_STATIC => return Err(invalid("MemberEpoch is invalid.")),
            _ => {}
        }
        let Some(wanted) = &request.server_assignor else { return Ok(()) };
        let names: Vec<&str> = config.assignors.iter().map(|assignor| assignor.name()).collect();
        if names.contains(&wanted.as_str()) {
            return Ok(());
        }
        let message = format!(
            "ServerAssignor {wanted} is not supported. Supported assignors: {}.",
            names.join(", ")
        );
        Err(GroupError::new(ErrorCode::UnsupportedAssignor, message))
    }

    /// Fails with GROUP_MAX_SIZE_REACHED if the member is new and the group is full.
    pub(super) fn check_size(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        config: &ConsumerGroupConfig,
    ) -> Result<(), GroupError> {
        if instance_id.is_some_and(|instance| self.own.static_members.contains_key(instance)) {
            return Ok(());
        }
        self.check_capacity(member_id, config.members_max)
    }

    /// The member that a request names. Fails with UNKNOWN_MEMBER_ID, or with FENCED_INSTANCE_ID if
    /// another member has taken over the instance id.
    pub(super) fn identify(
        &self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<&ConsumerGroupMember, GroupError> {
        let Some(instance) = instance else { return self.member(id) };
        match self.static_member(instance) {
            Some(member) if member.id == id => Ok(member),
            Some(ConsumerGroupMember { id: other, .. }) => {
                let message = format!(
                    "Static member {id} with instance id {instance} was fenced by member {other}."
                );
                Err(GroupError::new(ErrorCode::FencedInstanceId, message))
            }
            None => {
                let message = format!("Instance id {instance} is unknown.");
                Err(GroupError::new(ErrorCode::UnknownMemberId, message))
            }
        }
    }
}

fn joins_in_full(request: &ConsumerGroupHeartbeatRequest) -> Result<(), GroupError> {
    if request.rebalance_timeout_ms == -1 {
        return Err(invalid("RebalanceTimeoutMs must be provided in first request."));
    }
    if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
        return Err(invalid("TopicPartitions must be empty when (re-)joining."));
    }
    if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
        return Err(invalid(
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
             (re-)joining.",
        ));
    }
    Ok(())
}

/// Whether a heartbeat lists its partitions, and all of them are assigned to its member.
pub(super) fn lists_only(owned: Option<&[TopicPartitions]>, assigned: &Epochs) -> bool {
    let Some(owned) = owned else { return false };
    owned.iter().all(|topic| {
        let of_topic = assigned.get(&topic.topic_id);
        of_topic.is_some_and(|of| topic.partitions.iter().all(|p| of.contains_key(p)))
    })
}

/// Fails with UNRELEASED_INSTANCE_ID if the member that holds the instance id has not left.
pub(super) fn instance_released(
    member: &ConsumerGroupMember,
    received_id: &str,
    instance_id: &str,
) -> Result<(), GroupError> {
    if member.is_away() {
        return Ok(());
    }
    let message = format!(
        "Static member {received_id} with instance id {instance_id} cannot join the group because \
         the instance id is owned by {} member.",
        member.id
    );
    Err(GroupError::new(ErrorCode::UnreleasedInstanceId, message))
}
