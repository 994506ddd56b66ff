//! The group coordinator's events, commands and responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_wire::Uuid;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ringlog_wire::api::delete_groups::DeletableGroupResult;
use ringlog_wire::api::describe_groups::{DescribedGroup, DescribedGroupMember};
use ringlog_wire::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::api::join_group::{JoinGroupRequest, JoinGroupResponse};
use ringlog_wire::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use ringlog_wire::api::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::api::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use ringlog_wire::api::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use ringlog_wire::api::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponseTopics,
};
use ringlog_wire::api::streams_group_heartbeat::StreamsGroupHeartbeatResponse;
use ringlog_wire::api::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ringlog_wire::api::txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use ringlog_wire::api::{consumer_group_describe, streams_group_describe};

use super::any::ClientInfo;
use super::records::GroupRecord;
use super::rules::assignment_bytes;
use super::{share, streams};
use crate::RequestTicket;
use crate::memory::heap_bytes;

/// The filters of ListGroups. A listed group must pass both filters. Case is ignored.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupFilters {
    /// Group states in lower case; empty for all.
    pub(super) states: BTreeSet<String>,
    /// Group types in lower case; empty for all.
    pub(super) kinds: BTreeSet<String>,
}

impl GroupFilters {
    /// The filters of a ListGroups request.
    pub fn of(request: &ListGroupsRequest) -> GroupFilters {
        let lower = |names: &[String]| -> BTreeSet<String> {
            names.iter().map(|name| name.to_lowercase().trim().to_owned()).collect()
        };
        // Kafka's coordinator spells one state of streams groups differently from its clients.
        let states = lower(&request.states_filter).into_iter();
        let states = states.map(|it| if it == "not_ready" { "notready".to_owned() } else { it });
        GroupFilters { states: states.collect(), kinds: lower(&request.types_filter) }
    }
}

/// A deleted topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// The topic's name.
    pub name: String,
    /// The topic's id. Offsets that were committed for another topic of the same name are kept.
    pub id: Uuid,
}

/// An input to the group coordinator of one partition.
#[allow(missing_docs, reason = "a request is described at its type")]
#[derive(Clone, Debug, PartialEq)]
pub enum GroupEvent {
    JoinGroup(RequestTicket, JoinGroup),
    Sync(RequestTicket, SyncGroup),
    ClassicHeartbeat(RequestTicket, ClassicHeartbeat),
    LeaveGroup(RequestTicket, LeaveGroup),
    ConsumerHeartbeat(RequestTicket, ConsumerHeartbeat),
    ConsumerDescribe(RequestTicket, ConsumerDescribe),
    /// An event for a streams group.
    Streams(streams::StreamsGroupEvent),
    CommitOffsets(RequestTicket, CommitOffsets),
    TxnCommit(RequestTicket, TxnCommit),
    FetchCommittedOffsets(RequestTicket, FetchCommittedOffsets),
    ListGroups(RequestTicket, ListGroups),
    DescribeGroup(RequestTicket, DescribeGroup),
    DeleteGroup(RequestTicket, DeleteGroup),
    DeleteOffsets(RequestTicket, DeleteOffsets),
    /// A transaction marker is written to the partition's log. This event gets no reply.
    EndTransaction {
        /// The id of the transaction's producer.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// True for a commit, false for an abort.
        committed: bool,
    },
    /// Topics were deleted, so their offsets must be deleted too.
    TopicsDeleted(Vec<DeletedTopic>),
    /// Writes a record that changes nothing. Later answers wait until it is replicated, which
    /// proves that no other broker had become the coordinator before this event.
    ConfirmLeadership,
    /// An event for a share group.
    Share(share::ShareGroupEvent),
}

impl From<streams::StreamsGroupEvent> for GroupEvent {
    fn from(event: streams::StreamsGroupEvent) -> GroupEvent {
        GroupEvent::Streams(event)
    }
}

impl From<share::ShareGroupEvent> for GroupEvent {
    fn from(event: share::ShareGroupEvent) -> GroupEvent {
        GroupEvent::Share(event)
    }
}

/// JoinGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinGroup {
    /// The request's sender.
    pub client: ClientInfo,
    /// The request's version.
    pub version: i16,
    /// The request.
    pub request: JoinGroupRequest,
}

/// SyncGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct SyncGroup {
    /// The request.
    pub request: SyncGroupRequest,
}

/// Heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct ClassicHeartbeat {
    /// The request.
    pub request: HeartbeatRequest,
}

/// LeaveGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaveGroup {
    /// The request's version: up to 2 the request names one member.
    pub version: i16,
    /// The request.
    pub request: LeaveGroupRequest,
}

/// ConsumerGroupHeartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerHeartbeat {
    /// The request's sender.
    pub client: ClientInfo,
    /// The request's version. From version 1 on, members generate their own ids.
    pub version: i16,
    /// The request.
    pub request: ConsumerGroupHeartbeatRequest,
}

/// One group of a ConsumerGroupDescribe.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerDescribe {
    /// The group id.
    pub group_id: String,
}

/// OffsetCommit.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitOffsets {
    /// The request's version.
    pub version: i16,
    /// The request.
    pub request: OffsetCommitRequest,
}

/// TxnOffsetCommit. The runtime must already have checked the producer's epoch and transaction,
/// because the coordinator cannot undo a commit that the log refuses.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnCommit {
    /// The request's version.
    pub version: i16,
    /// The request.
    pub request: TxnOffsetCommitRequest,
}

/// One group of an OffsetFetch.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchCommittedOffsets {
    /// The request's version.
    pub version: i16,
    /// Whether to answer UNSTABLE_OFFSET_COMMIT for offsets in open transactions.
    pub require_stable: bool,
    /// The group and the requested topics. Null means all topics.
    pub group: OffsetFetchRequestGroup,
}

/// ListGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct ListGroups {
    /// The request's filters, which all coordinators share.
    pub filters: Arc<GroupFilters>,
}

/// One group of a DescribeGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeGroup {
    /// The request's version: from 6 an unknown group is an error.
    pub version: i16,
    /// The group id.
    pub group_id: String,
}

/// One group of a DeleteGroups.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteGroup {
    /// The group id.
    pub group_id: String,
}

/// OffsetDelete.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteOffsets {
    /// The request.
    pub request: OffsetDeleteRequest,
}

/// The group coordinator's response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupResponse {
    /// The response to JoinGroup.
    JoinGroup(JoinGroupResponse),
    /// The response to SyncGroup.
    Sync(SyncGroupResponse),
    /// The response to Heartbeat.
    ClassicHeartbeat(HeartbeatResponse),
    /// The response to LeaveGroup.
    LeaveGroup(LeaveGroupResponse),
    /// The response to ConsumerGroupHeartbeat.
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// The result for one group of a ConsumerGroupDescribe.
    ConsumerDescribe(consumer_group_describe::DescribedGroup),
    /// The response to StreamsGroupHeartbeat.
    StreamsHeartbeat(StreamsGroupHeartbeatResponse),
    /// The result for one group of a StreamsGroupDescribe.
    StreamsDescribe(streams_group_describe::DescribedGroup),
    /// The response to OffsetCommit.
    CommitOffsets(CommittedOffsets),
    /// The response to TxnOffsetCommit.
    TxnCommit(TxnOffsetCommitResponse),
    /// The result for one group of an OffsetFetch.
    FetchCommittedOffsets(OffsetFetchResponseGroup),
    /// The response to ListGroups.
    ListGroups(ListGroupsResponse),
    /// The result for one group of a DescribeGroups.
    DescribeGroup(DescribedGroup),
    /// The result for one group of a DeleteGroups.
    DeleteGroup(DeletableGroupResult),
    /// The response to OffsetDelete.
    DeleteOffsets(OffsetDeleteResponse),
    /// The response of a share group.
    Share(share::ShareGroupResponse),
}

impl GroupResponse {
    /// The approximate memory use in bytes. Contents are counted only for responses that can be
    /// large.
    pub fn bytes(&self) -> usize {
        let more = match self {
            GroupResponse::FetchCommittedOffsets(told) => {
                told.topics.iter().map(fetched_bytes).sum()
            }
            GroupResponse::StreamsDescribe(told) => streams::described_bytes(told),
            GroupResponse::DescribeGroup(told) => told.members.iter().map(described_bytes).sum(),
            GroupResponse::ConsumerDescribe(told) => told.members.iter().map(consumer_bytes).sum(),
            GroupResponse::Share(told) => told.bytes(),
            GroupResponse::ListGroups(told) => {
                let texts = told.groups.iter().flat_map(|it| [&it.group_id, &it.protocol_type]);
                size_of_val(&*told.groups) + texts.map(|it| heap_bytes(it.len())).sum::<usize>()
            }
            _ => 0,
        };
        size_of::<GroupResponse>() + more
    }
}

fn text_bytes(texts: impl IntoIterator<Item = impl AsRef<str>>) -> usize {
    texts.into_iter().map(|text| text.as_ref().len()).sum()
}

fn fetched_bytes(topic: &OffsetFetchResponseTopics) -> usize {
    let partitions = topic.partitions.iter();
    let partitions = partitions.map(|told| size_of_val(told) + text_bytes(&told.metadata));
    size_of_val(topic) + topic.name.len() + partitions.sum::<usize>()
}

fn described_bytes(member: &DescribedGroupMember) -> usize {
    let texts = member.member_id.len() + member.client_id.len() + member.client_host.len();
    let texts = texts + text_bytes(&member.group_instance_id);
    size_of_val(member) + texts + member.member_metadata.len() + member.member_assignment.len()
}

fn consumer_bytes(member: &consumer_group_describe::Member) -> usize {
    let names = member.subscribed_topic_names.iter();
    let names: usize = names.map(|name| size_of_val(name) + name.len()).sum();
    let optional = [&member.instance_id, &member.rack_id, &member.subscribed_topic_regex];
    let texts = [&member.member_id, &member.client_id, &member.client_host];
    size_of_val(member)
        + names
        + text_bytes(texts)
        + text_bytes(optional.into_iter().flatten())
        + assignment_bytes(&member.assignment)
        + assignment_bytes(&member.target_assignment)
}

/// An action for the runtime to take once the step's records and all earlier records are durable.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupCommand {
    /// Asks the controller for the internal topics of a streams group.
    CreateTopics(streams::TopicCreation),
    /// Answers a request.
    Respond {
        /// The request to answer.
        to: RequestTicket,
        /// The answer.
        response: GroupResponse,
    },
    /// Sends a share group's requests to the share coordinator.
    CallState(share::ShareStateCall),
}

/// What a step decided.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupOutput {
    /// The records to append to the log as one batch. Often empty.
    pub records: Vec<GroupRecord>,
    /// The producer id and epoch, if the records belong to a transaction.
    pub transactional: Option<(i64, i16)>,
    /// Commands to run, in order, once the records are durable.
    pub commands: Vec<GroupCommand>,
}

impl GroupOutput {
    /// Answers a request.
    pub(crate) fn respond(&mut self, to: RequestTicket, response: GroupResponse) {
        // Most steps have one command. Room for four would be too large for the allocator's cache.
        if self.commands.is_empty() {
            self.commands.reserve_exact(1);
        }
        self.commands.push(GroupCommand::Respond { to, response });
    }
}

/// The result of [`CommitOffsets`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommittedOffsets {
    /// The response for the client.
    pub response: OffsetCommitResponse,
    /// The commits that have changed an offset from outside the group, for the audit lines.
    pub resets: Vec<OffsetReset>,
}

/// An offset that was set from outside its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetReset {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset before, if there was one.
    pub old: Option<i64>,
    /// The committed offset now.
    pub new: i64,
}
