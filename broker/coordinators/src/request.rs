//! Pairs each request to a group or transaction coordinator with the type of its response.
//!
//! Between shards, all requests travel as [`CoordinatorRequest`] and all responses as
//! [`CoordinatorResponse`]. So the code that queues and routes them is compiled only once.

use ringlog_metadata::TopicPartition;
use ringlog_metadata::internal_topics::Kind;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::{
    add_offsets_to_txn, add_partitions_to_txn, consumer_group_describe, consumer_group_heartbeat,
    delete_groups, describe_groups, describe_transactions, end_txn, heartbeat, init_producer_id,
    join_group, leave_group, list_groups, list_transactions, offset_commit, offset_delete,
    offset_fetch, share_group_describe, share_group_heartbeat, streams_group_describe,
    streams_group_heartbeat, sync_group, txn_offset_commit,
};

use crate::group::{self, GroupError, share, streams};
use crate::{CoordinatorRequest, CoordinatorResponse, txn};

/// A request to a coordinator that names the type of its response.
pub trait TypedRequest: 'static {
    /// The kind of coordinator that answers.
    const KIND: Kind;
    /// What the coordinator answers.
    type Response;

    /// The request in the form in which it travels to its coordinator.
    fn untyped(self) -> CoordinatorRequest;

    /// Takes the response out of the answer to a request of this type.
    ///
    /// # Panics
    /// If the answer belongs to another type of request.
    fn response(answer: CoordinatorResponse) -> Self::Response;
}

pub(crate) fn wrong_answer(request: &str) -> ! {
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
            const KIND: Kind = $kind;
            type Response = $response;

            fn untyped(self) -> CoordinatorRequest {
                CoordinatorRequest::$coordinator(Box::new(|to| $event(to, self).into()))
            }

            fn response(answer: CoordinatorResponse) -> $response {
                if let CoordinatorResponse::$coordinator(inner) = answer
                    $(&& let $variant(inner) = inner)+
                {
                    return inner;
                }
                wrong_answer(stringify!($request))
            }
        }
    )+};
}

pairs! {
    Kind::Groups, Group;

    group::Join => join_group::JoinGroupResponse:
        group::Event::Join, group::Response::Join;
    group::SyncGroup => sync_group::SyncGroupResponse:
        group::Event::Sync, group::Response::Sync;
    group::Heartbeat => heartbeat::HeartbeatResponse:
        group::Event::Heartbeat, group::Response::Heartbeat;
    group::Leave => leave_group::LeaveGroupResponse:
        group::Event::Leave, group::Response::Leave;
    group::ConsumerHeartbeat => consumer_group_heartbeat::ConsumerGroupHeartbeatResponse:
        group::Event::ConsumerHeartbeat, group::Response::ConsumerHeartbeat;
    group::ConsumerDescribe => consumer_group_describe::DescribedGroup:
        group::Event::ConsumerDescribe, group::Response::ConsumerDescribe;
    group::Commit => offset_commit::OffsetCommitResponse:
        group::Event::Commit, group::Response::Commit;
    group::TxnCommit => txn_offset_commit::TxnOffsetCommitResponse:
        group::Event::TxnCommit, group::Response::TxnCommit;
    group::Fetch => offset_fetch::OffsetFetchResponseGroup:
        group::Event::Fetch, group::Response::Fetch;
    group::List => list_groups::ListGroupsResponse:
        group::Event::List, group::Response::List;
    group::Describe => describe_groups::DescribedGroup:
        group::Event::Describe, group::Response::Describe;
    group::Delete => delete_groups::DeletableGroupResult:
        group::Event::Delete, group::Response::Delete;
    group::DeleteOffsets => offset_delete::OffsetDeleteResponse:
        group::Event::DeleteOffsets, group::Response::DeleteOffsets;

    Box<streams::Heartbeat> => streams_group_heartbeat::StreamsGroupHeartbeatResponse:
        streams::Event::Heartbeat, group::Response::StreamsHeartbeat;
    streams::Describe => streams_group_describe::DescribedGroup:
        streams::Event::Describe, group::Response::StreamsDescribe;

    share::Heartbeat => share_group_heartbeat::ShareGroupHeartbeatResponse:
        share::Event::Heartbeat, group::Response::Share, share::Response::Heartbeat;
    share::Describe => share_group_describe::DescribedGroup:
        share::Event::Describe, group::Response::Share, share::Response::Describe;
    share::Initialized => Vec<TopicPartition>:
        share::Event::Initialized, group::Response::Share, share::Response::Initialized;
    share::AlterOffsets => Result<share::StateResults, GroupError>:
        share::Event::AlterOffsets, group::Response::Share, share::Response::Offsets;
    share::DeleteOffsets => Result<share::StateResults, GroupError>:
        share::Event::DeleteOffsets, group::Response::Share, share::Response::Offsets;
}

pairs! {
    Kind::Transactions, Transaction;

    txn::InitProducerId => init_producer_id::InitProducerIdResponse:
        txn::Event::InitProducerId, txn::Response::InitProducerId;
    txn::AddPartitions => add_partitions_to_txn::AddPartitionsToTxnResult:
        txn::Event::AddPartitions, txn::Response::AddPartitions;
    txn::AddOffsets => add_offsets_to_txn::AddOffsetsToTxnResponse:
        txn::Event::AddOffsets, txn::Response::AddOffsets;
    txn::EndTxn => end_txn::EndTxnResponse:
        txn::Event::EndTxn, txn::Response::EndTxn;
    txn::Verify => Vec<(String, i32, ErrorCode)>:
        txn::Event::Verify, txn::Response::Verify;
    txn::Describe => describe_transactions::TransactionState:
        txn::Event::Describe, txn::Response::Describe;
    txn::List => list_transactions::ListTransactionsResponse:
        txn::Event::List, txn::Response::List;
    txn::Inquire => Vec<txn::settle::Finding>:
        txn::Event::Inquire, txn::Response::Findings;
}
