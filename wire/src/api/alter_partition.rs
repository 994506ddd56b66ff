//! AlterPartition · key 56 · v2–3
//!
//! Leader to controller (KIP-497).  v3: the broker epochs of the replicas (KIP-903).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 56, name: "AlterPartition", min: 2, max: 3, advertised_min: 2, flexible_from: 0 };

messages! {
    /// Proposes new sets of in-sync replicas (ISR).
    AlterPartitionRequest, flexible 0 {
        /// The id of the broker that sends the request.
        broker_id: i32 => 0+;
        /// The broker epoch of the sender's registration.
        broker_epoch: i64 => 0+, default -1;
        /// One entry for each topic.
        topics: Vec<TopicProposal> => 0+;
    }

    /// The proposals for one topic.
    TopicProposal, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 2+ ignorable;
        /// The topic's partitions.
        partitions: Vec<PartitionProposal> => 0+;
    }

    /// The proposal for one partition.
    PartitionProposal, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The leader's epoch.
        leader_epoch: i32 => 0+;
        /// The broker ids of the new ISR, up to v2.
        new_isr: Vec<i32> => 0-2;
        /// The members of the new ISR with their broker epochs, from v3 on.
        new_isr_with_epochs: Vec<BrokerState> => 3+;
        /// 1 while the leader recovers from an unclean election (KIP-704).
        leader_recovery_state: i8 => 1+;
        /// The partition epoch that the proposal is based on.
        partition_epoch: i32 => 0+;
    }

    /// A member of the ISR.
    BrokerState, flexible 0 {
        /// The broker id.
        broker_id: i32 => 3+;
        /// The broker epoch in its last fetch, or -1.
        broker_epoch: i64 => 3+, default -1;
    }

    /// The results of the proposals.
    AlterPartitionResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// One entry for each topic.
        topics: Vec<TopicResult> => 0+;
    }

    /// The results for one topic.
    TopicResult, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 2+ ignorable;
        /// The topic's partitions.
        partitions: Vec<PartitionResult> => 0+;
    }

    /// A partition after the proposal.
    PartitionResult, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// Why the proposal was refused.
        error_code: ErrorCode => 0+;
        /// The leader's broker id.
        leader_id: i32 => 0+;
        /// The leader epoch.
        leader_epoch: i32 => 0+;
        /// The ISR.
        isr: Vec<i32> => 0+;
        /// 1 while the leader recovers from an unclean election.
        leader_recovery_state: i8 => 1+ ignorable;
        /// The new partition epoch.
        partition_epoch: i32 => 0+;
    }
}
