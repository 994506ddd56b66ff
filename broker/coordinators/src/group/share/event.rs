//! The events, responses and commands of share groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_metadata::TopicPartition;
use ringlog_wire::Uuid;
use ringlog_wire::api::share_group_describe::{DescribedGroup, Member};
use ringlog_wire::api::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use crate::RequestTicket;
use crate::group::rules::assignment_bytes;
use crate::group::{ClientInfo, GroupError};
use crate::share::state::{StateError, StateRequest};

/// The result of each request of a [`ShareStateCall`].
pub type StateResults = BTreeMap<TopicPartition, Result<(), StateError>>;

/// Requests to the share coordinator. The runtime answers all of them with one
/// [`ShareGroupEvent::StateAnswered`], unless it unloads the group coordinator first.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareStateCall {
    /// The group id.
    pub group: Arc<str>,
    /// One request for each partition. There is at least one.
    pub requests: Vec<(TopicPartition, StateRequest)>,
}

/// An input for a share group.
#[allow(missing_docs, reason = "a request is described at its type")]
#[derive(Clone, Debug, PartialEq)]
pub enum ShareGroupEvent {
    Heartbeat(RequestTicket, ShareHeartbeat),
    Describe(RequestTicket, DescribeShareGroup),
    Initialized(RequestTicket, ListInitializedPartitions),
    AlterOffsets(RequestTicket, AlterOffsets),
    DeleteOffsets(RequestTicket, DeleteOffsets),
    /// The share coordinator has answered a [`ShareStateCall`]. This event gets no reply.
    StateAnswered {
        /// The group id.
        group_id: Arc<str>,
        /// The answers.
        results: StateResults,
    },
}

/// ShareGroupHeartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareHeartbeat {
    /// The request's sender.
    pub client: ClientInfo,
    /// The request.
    pub request: ShareGroupHeartbeatRequest,
}

/// One group of a ShareGroupDescribe.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeShareGroup {
    /// The group id.
    pub group_id: String,
}

/// Asks which partitions of a group have a state, for DescribeShareGroupOffsets.
#[derive(Clone, Debug, PartialEq)]
pub struct ListInitializedPartitions {
    /// The group id.
    pub group_id: Arc<str>,
}

/// AlterShareGroupOffsets.
#[derive(Clone, Debug, PartialEq)]
pub struct AlterOffsets {
    /// The group id.
    pub group_id: String,
    /// The new start offset of each partition.
    pub offsets: BTreeMap<TopicPartition, i64>,
}

/// DeleteShareGroupOffsets.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteOffsets {
    /// The group id.
    pub group_id: String,
    /// The topics whose states are deleted.
    pub topics: Vec<Uuid>,
}

impl ShareGroupEvent {
    /// Whether the event changes nothing.
    pub fn is_query(&self) -> bool {
        matches!(self, ShareGroupEvent::Describe(..) | ShareGroupEvent::Initialized(..))
    }
}

/// The response to a [`ShareGroupEvent`].
#[derive(Clone, Debug, PartialEq)]
pub enum ShareGroupResponse {
    /// The response to ShareGroupHeartbeat.
    Heartbeat(ShareGroupHeartbeatResponse),
    /// The result for one group of a ShareGroupDescribe.
    Describe(DescribedGroup),
    /// The existing partitions that have a state, in order. Other kinds of group have none.
    Initialized(Vec<TopicPartition>),
    /// The result of altering or deleting offsets. A topic that had no state to delete is left out.
    Offsets(Result<StateResults, GroupError>),
}

impl ShareGroupResponse {
    /// The approximate memory use of a description, in bytes. Other responses count as 0.
    pub fn bytes(&self) -> usize {
        match self {
            ShareGroupResponse::Describe(group) => group.members.iter().map(described_bytes).sum(),
            _ => 0,
        }
    }
}

fn described_bytes(member: &Member) -> usize {
    let texts = [&member.member_id, &member.client_id, &member.client_host].into_iter();
    let texts = texts.chain(&member.rack_id).chain(&member.subscribed_topic_names);
    size_of_val(member)
        + texts.map(|text| size_of_val(text) + text.len()).sum::<usize>()
        + assignment_bytes(&member.assignment)
}
