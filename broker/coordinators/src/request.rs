//! Pairs each request to a group or transaction coordinator with the type of its response.
//!
//! Between shards, all requests travel as [`CoordinatorRequest`] and all responses as
//! [`CoordinatorResponse`]. So the code that queues and routes them is compiled only once.

use ringlog_metadata::TopicPartition;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::{
    add_offsets_to_txn, add_partitions_to_txn, consumer_group_describe, consumer_group_heartbeat,
    delete_groups, describe_groups, describe_transactions, end_txn, heartbeat, init_producer_id,
    join_group, leave_group, list_groups, list_transactions, offset_delete, offset_fetch,
    share_group_describe, share_group_heartbeat, streams_group_describe, streams_group_heartbeat,
    sync_group, txn_offset_commit,
};

use crate::group::{self, GroupError, share, streams};
use crate::{CoordinatorRequest, CoordinatorResponse, txn};

/// A request to a coordinator that names the type of its response.
pub trait TypedRequest: 'static {
    /// The kind of coordinator that answers.
    const KIND: CoordinatorKind;
    /// What the coordinator answers.
    type Response;

    /// The request in the form in which it travels to its coordinator.
    fn untyped(self) -> CoordinatorRequest;

    /// Takes the response out of the answer to a request of this type.
    ///
    /// # Panics
    /// If the answer belongs to another type of request.
    fn response(response: CoordinatorResponse) -> Self::Response;
}

pub(crate) fn wrong_response(request: &str) -> ! {
    panic!("a coordinator has answered {request} with the response to another request")
}

/// Implements [`TypedRequest`] for the requests of one kind of coordinator. A row has a request and
/// its response, then the event that carries the request, and then the variants that carry the
/// response, from the outside in.
macro_rules! pairs {
    ($kind:path, $coordinator:ident; $(
        $request:ty => $response:ty: $event:path, $($variant:path),+;
    )+) => {$(
        impl TypedRequest for $request {
            const KIND: CoordinatorKind = $kind;
            type Response = $response;

            fn untyped(self) -> CoordinatorRequest {
                CoordinatorRequest::$coordinator(Box::new(|to| $event(to, self).into()))
            }

            fn response(outcome: CoordinatorResponse) -> $response {
                if let CoordinatorResponse::$coordinator(inner) = outcome
                    $(&& let $variant(inner) = inner)+
                {
                    return inner;
                }
                wrong_response(stringify!($request))
            }
        }
    )+};
}

pairs! {
    CoordinatorKind::Groups, Group;

    group::JoinGroup => join_group::JoinGroupResponse:
        group::GroupEvent::JoinGroup, group::GroupResponse::JoinGroup;
    group::SyncGroup => sync_group::SyncGroupResponse:
        group::GroupEvent::Sync, group::GroupResponse::Sync;
    group::ClassicHeartbeat => heartbeat::HeartbeatResponse:
        group::GroupEvent::ClassicHeartbeat, group::GroupResponse::ClassicHeartbeat;
    group::LeaveGroup => leave_group::LeaveGroupResponse:
        group::GroupEvent::LeaveGroup, group::GroupResponse::LeaveGroup;
    group::ConsumerHeartbeat => consumer_group_heartbeat::ConsumerGroupHeartbeatResponse:
        group::GroupEvent::ConsumerHeartbeat, group::GroupResponse::ConsumerHeartbeat;
    group::ConsumerDescribe => consumer_group_describe::DescribedGroup:
        group::GroupEvent::ConsumerDescribe, group::GroupResponse::ConsumerDescribe;
    group::CommitOffsets => group::CommittedOffsets:
        group::GroupEvent::CommitOffsets, group::GroupResponse::CommitOffsets;
    group::TxnCommit => txn_offset_commit::TxnOffsetCommitResponse:
        group::GroupEvent::TxnCommit, group::GroupResponse::TxnCommit;
    group::FetchCommittedOffsets => offset_fetch::OffsetFetchResponseGroup:
        group::GroupEvent::FetchCommittedOffsets, group::GroupResponse::FetchCommittedOffsets;
    group::ListGroups => list_groups::ListGroupsResponse:
        group::GroupEvent::ListGroups, group::GroupResponse::ListGroups;
    group::DescribeGroup => describe_groups::DescribedGroup:
        group::GroupEvent::DescribeGroup, group::GroupResponse::DescribeGroup;
    group::DeleteGroup => delete_groups::DeletableGroupResult:
        group::GroupEvent::DeleteGroup, group::GroupResponse::DeleteGroup;
    group::DeleteOffsets => offset_delete::OffsetDeleteResponse:
        group::GroupEvent::DeleteOffsets, group::GroupResponse::DeleteOffsets;

    Box<streams::StreamsHeartbeat> => streams_group_heartbeat::StreamsGroupHeartbeatResponse:
        streams::StreamsGroupEvent::Heartbeat, group::GroupResponse::StreamsHeartbeat;
    streams::DescribeStreamsGroup => streams_group_describe::DescribedGroup:
        streams::StreamsGroupEvent::Describe, group::GroupResponse::StreamsDescribe;

    share::ShareHeartbeat => share_group_heartbeat::ShareGroupHeartbeatResponse:
        share::ShareGroupEvent::Heartbeat,
        group::GroupResponse::Share, share::ShareGroupResponse::Heartbeat;
    share::DescribeShareGroup => share_group_describe::DescribedGroup:
        share::ShareGroupEvent::Describe,
        group::GroupResponse::Share, share::ShareGroupResponse::Describe;
    share::ListInitializedPartitions => Vec<TopicPartition>:
        share::ShareGroupEvent::Initialized,
        group::GroupResponse::Share, share::ShareGroupResponse::Initialized;
    share::AlterOffsets => Result<share::StateResults, GroupError>:
        share::ShareGroupEvent::AlterOffsets,
        group::GroupResponse::Share, share::ShareGroupResponse::Offsets;
    share::DeleteOffsets => Result<share::StateResults, GroupError>:
        share::ShareGroupEvent::DeleteOffsets,
        group::GroupResponse::Share, share::ShareGroupResponse::Offsets;
}

pairs! {
    CoordinatorKind::Transactions, Transaction;

    txn::InitProducerId => init_producer_id::InitProducerIdResponse:
        txn::TxnEvent::InitProducerId, txn::TxnResponse::InitProducerId;
    txn::AddPartitions => add_partitions_to_txn::AddPartitionsToTxnResult:
        txn::TxnEvent::AddPartitions, txn::TxnResponse::AddPartitions;
    txn::AddOffsets => add_offsets_to_txn::AddOffsetsToTxnResponse:
        txn::TxnEvent::AddOffsets, txn::TxnResponse::AddOffsets;
    txn::EndTxn => end_txn::EndTxnResponse:
        txn::TxnEvent::EndTxn, txn::TxnResponse::EndTxn;
    txn::VerifyPartitions => Vec<(String, i32, ErrorCode)>:
        txn::TxnEvent::Verify, txn::TxnResponse::Verify;
    txn::DescribeTransaction => describe_transactions::TransactionState:
        txn::TxnEvent::Describe, txn::TxnResponse::Describe;
    txn::ListTransactions => list_transactions::ListTransactionsResponse:
        txn::TxnEvent::List, txn::TxnResponse::List;
    txn::QueryTxnOutcomes => Vec<txn::settle::OpenTxnFinding>:
        txn::TxnEvent::Inquire, txn::TxnResponse::Findings;
}
